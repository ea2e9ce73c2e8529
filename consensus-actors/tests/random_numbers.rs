//! The numbers from `cx.rng()`.

use consensus_actors::{MemoryCluster, prelude::*};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Vouchers {
    last_seed: [u8; 32],
}

#[replicated]
impl Vouchers {
    #[command]
    fn draw(&mut self, cx: &mut Cx) -> [u8; 32] {
        self.last_seed = cx.rng().get_seed();
        self.last_seed
    }

    #[query]
    fn last_seed(&self) -> [u8; 32] {
        self.last_seed
    }
}

// Goal: two clusters of one program draw other numbers, while the replicas of each agree.
#[tokio::test]
async fn each_cluster_draws_its_own_numbers() {
    let mut seeds = Vec::new();
    for _ in 0..2 {
        let cluster = MemoryCluster::start(3).unwrap();
        let replicas = cluster.host::<Vouchers>("vouchers").await.unwrap();
        let seed = replicas[0].draw().await.unwrap();
        for replica in &replicas {
            assert_eq!(replica.last_seed().await.unwrap(), seed);
        }
        seeds.push(seed);
    }
    assert_ne!(seeds[0], seeds[1]);
}
