//! The time that the calls of a transaction see.

use consensus_actors::{MemoryCluster, prelude::*};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Statement {
    booked_at: WallTime,
}

fn time_after(cx: &Cx, key: WallTime) -> WallTime {
    assert!(cx.time() >= key, "the time of a state never goes back");
    cx.time()
}

#[replicated]
impl Statement {
    #[command(tx)]
    fn book(&mut self, cx: &mut Cx) -> WallTime {
        // The macro must not take `cx, key` for `cx.key()`, which reads no time.
        let key = self.booked_at;
        self.booked_at = time_after(cx, key);
        self.booked_at
    }

    #[query]
    fn booked_at(&self) -> WallTime {
        self.booked_at
    }
}

// Goal: both sides of a transfer reply with one time and store it, whichever groups they lie in.
#[tokio::test]
async fn all_calls_see_one_time() {
    let cluster = MemoryCluster::start(3).unwrap();
    let mut families = Vec::new();
    for node in cluster.nodes() {
        families.push(node.family::<Statement>("statements").await.unwrap());
    }
    for (customer, statements) in families.iter().cycle().take(200).enumerate() {
        let shop = statements.at("shop");
        let customer = statements.at(customer.to_string());
        let transfer = statements.transaction().call(shop.book()).call(customer.book());
        let (left, arrived) = transfer.commit().await.unwrap();
        assert_eq!(left, arrived);
        assert_eq!(shop.booked_at().await.unwrap(), left);
        assert_eq!(customer.booked_at().await.unwrap(), left);
    }
}
