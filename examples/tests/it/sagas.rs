//! Sagas whose leader is killed repeatedly. The nodes run a program of their own: this test,
//! started again for each node.

use std::{env, net::SocketAddr, time::Duration};

use consensus_actors::{
    prelude::*,
    saga::{Guard, Guarded, Request, SagaCx, Sagas, StepOutcome, Undo},
};
use serde_json::Value;

use crate::{
    cluster::{Cluster, NODE, Program, TIME_LIMIT},
    http::{self, Http},
    process::{CommandOutput, counter_command, eventually, run},
};

/// The number of orders. Every third is refused, and for the last of these the goods cannot be put
/// back at first.
const ORDERS: u32 = 45;

/// How often the leader of the sagas is killed.
const KILLS: u32 = 5;

/// The goods that orders take.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Stock {
    taken: u32,
    put_back: u32,
    is_open: bool,
    guard: Guard,
}

#[replicated]
impl Stock {
    #[command]
    fn take(&mut self, of: Request) -> Guarded<u32> {
        self.guard.act(of, || {
            self.taken += 1;
            Ok::<_, String>(1)
        })
    }

    #[command]
    fn put_back(&mut self, of: Request, needs_door: bool) -> Guarded<()> {
        self.guard.undo(of, |_: u32| {
            if needs_door && !self.is_open {
                return Err("the door is locked");
            }
            self.put_back += 1;
            Ok(())
        })
    }

    /// Opens the door, which the last order needs to put back its goods.
    #[command]
    fn open(&mut self) {
        self.is_open = true;
    }

    /// Returns how often goods were taken, and how often they were put back.
    #[query]
    fn counts(&self) -> (u32, u32) {
        (self.taken, self.put_back)
    }
}

/// An order.
#[derive(Clone, Serialize, Deserialize)]
struct PlaceOrder {
    number: u32,
}

#[saga(version = 1)]
impl PlaceOrder {
    #[step(undo = put_back)]
    async fn take(&self, cx: &SagaCx) -> StepOutcome<u32> {
        cx.get::<StockClient>().take(cx.request()).await.into()
    }

    async fn put_back(&self, cx: &SagaCx) -> Undo {
        let is_last = self.number == ORDERS - 1;
        cx.get::<StockClient>().put_back(cx.request(), is_last).await.into()
    }

    #[step(no_effect)]
    async fn pack(&self, _: &SagaCx, take: &u32) -> StepOutcome<u32> {
        tokio::time::sleep(Duration::from_millis(100)).await;
        StepOutcome::Done(*take)
    }

    #[step(pivot)]
    async fn ship(&self, _: &SagaCx, pack: &u32) -> StepOutcome<u32> {
        if self.number % 3 == 2 {
            return StepOutcome::Rejected("no lorry".to_owned());
        }
        StepOutcome::Done(*pack)
    }
}

/// Places all orders. Orders that were already placed by any node are not placed again.
async fn place(sagas: Sagas) {
    for number in 0..ORDERS {
        let key = format!("order-{number}");
        while sagas.start_once(&key, PlaceOrder { number }).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
}

/// Runs this process as a node. The flags come from the environment.
fn serve(flags: &str) {
    let flags: Vec<(String, String)> = serde_json::from_str(flags).expect("flags as JSON");
    let flag = |name: &str| {
        let found = flags.iter().find(|(flag, _)| flag == name);
        found.map(|(_, value)| value.clone()).expect("the cluster gives every flag")
    };
    let mut builder = Node::builder()
        .found_if_empty()
        .id(flag("--id").parse().expect("an id is a number"))
        .http(flag("--http"))
        .data(flag("--data"))
        .cluster(flag("--cluster"))
        .protocol(flag("--protocol").parse().expect("a protocol"))
        .election_timeout(Duration::from_millis(300))
        .heartbeat(Duration::from_millis(60));
    for peer in flag("--peers").split(',') {
        let (id, address) = peer.split_once('=').expect("a peer is ID=HOST:PORT");
        builder = builder.peer(id.parse().expect("an id is a number"), address);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let ran = runtime.expect("a runtime").block_on(async {
        let node = builder.start()?;
        let stock = node.host::<Stock>("stock").await?;
        let sagas = node.sagas("orders").with(stock).register::<PlaceOrder>().await?;
        tokio::spawn(place(sagas));
        node.run().await
    });
    ran.expect("the node runs");
}

fn tool(node: SocketAddr, arguments: &[&str]) -> CommandOutput {
    let mut command = counter_command();
    run(command.arg("saga").args(arguments).args(["--addr", &node.to_string()]))
}

/// Sends a request to a node. Returns `None` if the node is down or has no leader.
fn ask(node: SocketAddr, path: &str) -> Option<Value> {
    let answer = Http::with_time_limit(Duration::from_secs(5)).get(node, path, &[]).ok()?;
    (answer.status == 200).then(|| answer.json())
}

/// Returns how often goods were taken and put back.
fn counts(node: SocketAddr) -> Option<(u64, u64)> {
    let counts = ask(node, "/v1/groups/stock/queries/counts")?;
    let number = |index: usize| counts["reply"].get(index).and_then(Value::as_u64);
    Some((number(0)?, number(1)?))
}

/// Returns the sagas that have not ended, if the node answers.
fn unfinished(node: SocketAddr) -> Option<Vec<Value>> {
    ask(node, "/v1/sagas/orders")?["sagas"].as_array().cloned()
}

// Goal: orders are completed or undone even if the leader of the sagas is killed repeatedly and
// restarted. Each effect happens once. The command line lists, shows and retries a stuck saga, even
// after all nodes were killed.
// Method: three processes. Each places the same orders with the same keys after every start.
#[test]
fn sagas_survive_the_death_of_their_leader() {
    if let Ok(flags) = env::var(NODE) {
        return serve(&flags);
    }
    let program = Program::Test("sagas::sagas_survive_the_death_of_their_leader");
    let mut cluster = Cluster::prepare_program(3, program);
    cluster.start_all();
    for kill in 1..=KILLS {
        let taken = u64::from(kill * (ORDERS / KILLS - 2));
        let killed = eventually("orders are under way", TIME_LIMIT, || {
            let leader = cluster.leader();
            let node = cluster.http(leader);
            let is_at_work = |saga: &Value| saga["records"] != 1;
            let (begun, _) = counts(node).filter(|(begun, _)| *begun >= taken)?;
            let under_way = unfinished(node)?.iter().any(is_at_work);
            (under_way || begun >= u64::from(ORDERS)).then_some(leader)
        });
        cluster.kill(killed);
        cluster.start_node(killed);
    }
    cluster.await_ready();
    let whole = (u64::from(ORDERS), u64::from(ORDERS / 3) - 1);
    let nodes = cluster.addresses();
    let stuck = eventually("all but one have ended", TIME_LIMIT * 3, || {
        let unfinished = unfinished(nodes[0])?;
        let all_begun = counts(nodes[0])?.0 >= whole.0;
        let [only] = &unfinished[..] else { return None };
        (all_begun && only["standing"] == "stuck").then(|| only.clone())
    });
    assert_eq!(counts(nodes[0]), Some(whole));

    cluster.kill_all();
    cluster.start_all();
    let id = stuck["id"].as_str().expect("it has an id");
    let listed = eventually("it is listed", TIME_LIMIT, || {
        Some(tool(nodes[1], &["list", "orders", "--stuck"]))
            .filter(|output| output.out.contains(id))
    });
    assert!(listed.out.contains("the door is locked"), "{listed:?}");
    let shown = tool(nodes[2], &["show", "orders", id]);
    for part in ["place-order version 1 is stuck", "undo_failed", "hint: remove the cause"] {
        assert!(shown.code == Some(0) && shown.out.contains(part), "{shown:?}");
    }
    http::post(nodes[0], "/v1/groups/stock/commands/open", "{}").reply();
    let retried = tool(nodes[2], &["retry", "orders", id, "--reason", "the door is open"]);
    assert_eq!((retried.code, &*retried.out), (Some(0), "done: retry\n"), "{retried:?}");
    eventually("it is undone", TIME_LIMIT, || {
        let shown = tool(nodes[1], &["show", "orders", id]);
        shown.out.contains("place-order version 1 is compensated").then_some(())
    });
    assert_eq!(counts(nodes[1]), Some((whole.0, whole.1 + 1)));
    assert_eq!(unfinished(nodes[1]), Some(vec![]));
    for id in cluster.ids() {
        assert!(!cluster.log(id).contains("panicked"), "node {id}");
    }
}
