//! The snippets of `docs/families.md#indexes`.

use consensus_actors::{Family, Result, WallTime, prelude::*};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Auction {
    is_open: bool,
    closes: WallTime,
    bidders: Vec<String>,
}

#[replicated]
impl Auction {
    #[index]
    fn closes(&self) -> Option<WallTime> {
        self.is_open.then_some(self.closes)
    }

    #[index]
    fn bidders(&self) -> Vec<String> {
        self.bidders.clone()
    }

    #[command]
    fn bid(&mut self, bidder: String) {
        self.bidders.push(bidder);
    }

    #[query]
    fn view(&self) -> (WallTime, usize) {
        (self.closes, self.bidders.len())
    }
}

async fn look_up(auctions: Family<Auction>, now: WallTime) -> Result {
    let soon = auctions.by_closes().range(now..).limit(50).query(|auction| auction.view()).await?;
    let mine = auctions.by_bidders().equal("ada").keys().await?;
    Ok(())
}
