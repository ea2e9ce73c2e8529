//! A second start function makes a rolling update.

use super::*;

/// The next release of [`Hits`]. It counts double once all nodes are updated.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "Hits", version = 2)]
struct CarefulHits {
    count: u64,
}

#[replicated]
impl CarefulHits {
    #[command]
    fn hit(&mut self, cx: &mut Cx) {
        self.count += u64::from(cx.version());
    }

    #[query]
    fn count(&self) -> u64 {
        self.count
    }
}

/// A next release that counts double at once.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "Hits", version = 2)]
struct CarelessHits {
    count: u64,
}

#[replicated]
impl CarelessHits {
    #[command]
    fn hit(&mut self) {
        self.count += 2;
    }
}

/// A next release that cannot read the snapshots of the first.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "Hits", version = 2)]
struct RenamedHits {
    total: u64,
}

#[replicated]
impl RenamedHits {
    #[command]
    fn hit(&mut self) {
        self.total += 1;
    }
}

enum Release {
    Renamed(RenamedHitsClient),
    First(HitsClient),
    Careful(CarefulHitsClient),
    Careless(CarelessHitsClient),
}

impl Release {
    async fn hit(&self) -> Result {
        match self {
            Self::Renamed(hits) => hits.hit().await,
            Self::First(hits) => hits.hit().await,
            Self::Careful(hits) => hits.hit().await,
            Self::Careless(hits) => hits.hit().await,
        }
    }
}

async fn first(node: &Node) -> Result<Release> {
    hits(node).await.map(Release::First)
}

async fn careful(node: &Node) -> Result<Release> {
    node.host::<CarefulHits>("hits").await.map(Release::Careful)
}

async fn careless(node: &Node) -> Result<Release> {
    node.host::<CarelessHits>("hits").await.map(Release::Careless)
}

// Goal: nodes begin with the first release. After `settle`, all use the rules of the second.
#[simulate(service = first, update_to = careful, seeds = 2)]
async fn careful_update_passes(sim: ServiceSim<Release>) -> Result {
    sim.settle().await;
    assert!(matches!(*sim.any(), Release::First(_)));
    sim.callers(2, 100, async |release, _| release.hit().await).await;
    sim.settle().await;
    for node in 1..=3 {
        let Release::Careful(hits) = &*sim.node(node) else { panic!("n{node} is not updated") };
        let before = hits.count().await?;
        hits.hit().await?;
        assert_eq!(hits.count().await?, before + 2);
    }
    Ok(())
}

// Goal: a release that applies an existing command in another way is found.
#[simulate(service = first, update_to = careless, no_shrink)]
#[should_panic = "the replicas of hits differ"]
async fn careless_update_fails(sim: ServiceSim<Release>) {
    sim.callers(2, 100, async |release, _| release.hit().await).await;
    sim.settle().await;
}

async fn renamed(node: &Node) -> Result<Release> {
    node.host::<RenamedHits>("hits").await.map(Release::Renamed)
}

// Goal: a release that cannot read the state of the old one is found, although the log is short.
#[simulate(service = first, update_to = renamed, nodes = 1, faults(none), no_shrink)]
#[should_panic = "field `count` of `Hits` is gone"]
async fn unreadable_snapshot_fails(sim: ServiceSim<Release>) {
    sim.run_for("1s").await;
    sim.settle().await;
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "Usage")]
struct UsageV1 {
    unbilled: u64,
}

#[replicated]
impl UsageV1 {
    #[command]
    fn bill(&mut self) {
        self.unbilled = 0;
    }
}

impl UsageV1 {
    /// Makes an entry for 0, although the next release bills by removing all entries.
    fn into_v2(self) -> Usage {
        Usage { unbilled: [("calls".to_owned(), self.unbilled)].into() }
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "Usage", version = 2, upcast = UsageV1::into_v2)]
struct Usage {
    unbilled: std::collections::BTreeMap<String, u64>,
}

#[replicated]
impl Usage {
    #[command]
    fn bill(&mut self) {
        self.unbilled.clear();
    }
}

enum Billing {
    Old(UsageV1Client),
    New(UsageClient),
}

async fn old_billing(node: &Node) -> Result<Billing> {
    node.host::<UsageV1>("usage").await.map(Billing::Old)
}

async fn new_billing(node: &Node) -> Result<Billing> {
    node.host::<Usage>("usage").await.map(Billing::New)
}

// Goal: the report names the `upcast`, and shows the state before and after it.
#[simulate(service = old_billing, update_to = new_billing, faults(none), no_shrink)]
#[should_panic = r#"before `upcast`: {"unbilled":0}
  after `upcast`:  {"unbilled":{"calls":0}}"#]
async fn upcast_that_breaks_the_rule_fails(sim: ServiceSim<Billing>) {
    sim.callers(2, 100, async |billing, _| match billing {
        Billing::Old(usage) => usage.bill().await,
        Billing::New(usage) => usage.bill().await,
    })
    .await;
    sim.settle().await;
}
