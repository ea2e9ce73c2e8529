use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Auction {
    title: String,
    closes: WallTime,
}

#[replicated]
impl Auction {
    #[query]
    #[index(versoin = 2)]
    fn closes(&self) -> WallTime {
        self.closes
    }

    #[index]
    fn title(&self) -> &str {
        &self.title
    }

    #[index]
    fn has_title(&self, title: String) -> bool {
        self.title == title
    }

    #[index]
    fn is_open(&self) -> bool {
        self.closes > std::time::SystemTime::now().into()
    }
}

fn main() {}
