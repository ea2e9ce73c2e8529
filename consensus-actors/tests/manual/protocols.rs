//! The snippets of `docs/eventual.md`.

use consensus_actors::{eventual::*, prelude::*};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
struct Cart {
    items: AddWinsSet<String>,
}

#[replicated]
impl Cart {
    #[command]
    fn put(&mut self, item: String, cx: &mut Cx) {
        self.items.insert(cx, item);
    }

    #[query]
    fn items(&self) -> Vec<String> {
        self.items.iter().cloned().collect()
    }
}

async fn shop(node: Node) -> consensus_actors::Result {
    let carts = node.family::<Cart>("carts").await?;
    carts.at("alice").put("pen").write(Level::Quorum).await?;
    let items = carts.at("alice").items().read(Level::Quorum).await?;
    carts.at("alice").delete().await?;
    Ok(())
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual)]
struct Visits {
    count: Counter,
}

#[replicated]
impl Visits {
    #[command]
    fn add(&mut self, by: i64, cx: &mut Cx) -> i64 {
        self.count.add(cx, by)
    }

    #[query]
    fn get(&self) -> i64 {
        self.count.value()
    }
}

async fn count_own_visit(visits: VisitsClient) -> consensus_actors::Result {
    let (_, token) = visits.add(1).write(Level::One).token().await?;
    let count = visits.get().read(Level::One).after(token).await?;
    Ok(())
}
