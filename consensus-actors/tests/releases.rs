//! Two releases of a program in one cluster.

use std::time::Duration;

use consensus_actors::{
    Argument, Client, Code, Cx, Interface, MemoryCluster, Operation, Outcome, Replicated,
    StateMachine,
};
use serde::{Deserialize, Serialize};

use crate::nodes::{start_alone, start_with_http};

const BY: Argument = Argument { name: "by", kind: "u64" };

/// The earlier release.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Former {
    total: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum FormerCommand {
    Add { by: u64 },
}

#[derive(Serialize, Deserialize)]
enum Get {
    Get,
}

impl StateMachine for Former {
    type Command = FormerCommand;
    type Reply = u64;
    type Query = Get;
    type Answer = u64;

    const INTERFACE: Interface = Interface {
        commands: &[Operation { name: "add", arguments: &[BY], doc: "" }],
        queries: &[Operation { name: "Get", arguments: &[], doc: "" }],
    };

    fn apply(&mut self, _: &mut Cx, command: FormerCommand) -> u64 {
        let FormerCommand::Add { by } = command;
        self.total += by;
        self.total
    }

    fn answer(&self, _: Get) -> u64 {
        self.total
    }
}

impl Replicated for Former {
    type Client = Client<Self>;
    const NAME: &'static str = "total";
}

/// The later release. It doubles the added amount, can multiply, and counts changes.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Later {
    total: u64,
    #[serde(default)]
    changes: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum LaterCommand {
    Add { by: u64 },
    Multiply { by: u64 },
}

impl StateMachine for Later {
    type Command = LaterCommand;
    type Reply = u64;
    type Query = Get;
    type Answer = (u64, u64);

    const INTERFACE: Interface = Interface {
        commands: &[
            Operation { name: "add", arguments: &[BY], doc: "" },
            Operation { name: "multiply", arguments: &[BY], doc: "" },
        ],
        queries: &[Operation { name: "Get", arguments: &[], doc: "" }],
    };
    const VERSION: u32 = 2;
    const FIELDS: &'static [&'static str] = &["total", "changes"];

    fn apply(&mut self, cx: &mut Cx, command: LaterCommand) -> u64 {
        self.changes += 1;
        match command {
            LaterCommand::Add { by } if cx.version() < 2 => self.total += by,
            LaterCommand::Add { by } => self.total += 2 * by,
            LaterCommand::Multiply { by } => self.total *= by,
        }
        self.total
    }

    fn answer(&self, _: Get) -> (u64, u64) {
        (self.total, self.changes)
    }

    fn withhold(&mut self, known: &[String]) {
        if !known.iter().any(|field| field == "changes") {
            self.changes = 0;
        }
    }
}

impl Replicated for Later {
    type Client = Client<Self>;
    const NAME: &'static str = "total";
}

/// A release that cannot decode some arguments of `add`, which its schema does not show.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Picky {
    total: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PickyCommand {
    Add {
        #[serde(deserialize_with = "below_five")]
        by: u64,
    },
}

fn below_five<'de, D: serde::Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    let by = u64::deserialize(input)?;
    if by < 5 { Ok(by) } else { Err(serde::de::Error::custom("too much")) }
}

impl StateMachine for Picky {
    type Command = PickyCommand;
    type Reply = u64;
    type Query = Get;
    type Answer = u64;

    const INTERFACE: Interface = Interface {
        commands: &[Operation { name: "add", arguments: &[BY], doc: "" }],
        queries: &[Operation { name: "Get", arguments: &[], doc: "" }],
    };

    fn apply(&mut self, _: &mut Cx, PickyCommand::Add { by }: PickyCommand) -> u64 {
        self.total += by;
        self.total
    }

    fn answer(&self, _: Get) -> u64 {
        self.total
    }
}

impl Replicated for Picky {
    type Client = Client<Self>;
    const NAME: &'static str = "total";
}

/// Repeats a call until it returns a value.
async fn until<T>(mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    for _ in 0..500 {
        if let Some(answer) = ask().await {
            return answer;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("it did not come about within ten seconds");
}

// Goal: while a member has the earlier release, the later release behaves like the earlier one. A
// command that this member lacks is refused by the node that receives the call, and nothing is
// applied.
#[tokio::test]
async fn former_and_later_release_serve_together() {
    let cluster = MemoryCluster::start(3).expect("a cluster starts");
    let [first, second, third] = cluster.nodes() else { panic!("there are three nodes") };
    let former = first.host::<Former>("total").await.expect("it is hosted");
    let later = second.host::<Later>("total").await.expect("it is hosted");
    let other = third.host::<Later>("total").await.expect("it is hosted");
    assert_eq!(former.apply(&FormerCommand::Add { by: 5 }).await, Ok(5));
    assert_eq!(later.apply(&LaterCommand::Add { by: 5 }).await, Ok(10));
    let refused = later.apply(&LaterCommand::Multiply { by: 3 }).await.unwrap_err();
    assert_eq!((refused.code(), refused.outcome()), (Code::NotYet, Outcome::NotApplied));
    assert!(refused.message().contains("n1"), "{refused}");
    assert_eq!(former.answer(&Get::Get).await, Ok(10));
    assert_eq!(other.answer(&Get::Get).await.map(|(total, _)| total), Ok(10));
}

// Goal: once all members have the later release, all its changes take effect at the same log entry.
// After that, the earlier release refuses to continue, because it would behave differently.
#[tokio::test]
async fn group_is_raised_once_all_members_know_the_version() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = start_alone(directory.path());
    let former = node.host::<Former>("total").await.expect("it is hosted");
    assert_eq!(former.apply(&FormerCommand::Add { by: 5 }).await, Ok(5));
    node.stop();

    let node = start_alone(directory.path());
    let later = node.host::<Later>("total").await.expect("it is hosted");
    let multiplied = until(async || later.apply(&LaterCommand::Multiply { by: 3 }).await.ok());
    assert_eq!(multiplied.await, 15, "what was added before is not doubled");
    let added = until(async || {
        let before = later.answer(&Get::Get).await.ok()?.0;
        let after = later.apply(&LaterCommand::Add { by: 1 }).await.ok()?;
        (after == before + 2).then_some(after)
    });
    let total = added.await;
    node.stop();

    let node = start_alone(directory.path());
    let former = node.host::<Former>("total").await.expect("it is hosted");
    let refused = until(async || {
        let call = former.apply(&FormerCommand::Add { by: 1 }).deadline("500ms");
        call.await.err().filter(|error| error.code() == Code::GroupStopped)
    });
    let refused = refused.await;
    assert_eq!(refused.outcome(), Outcome::NotApplied);
    assert!(refused.message().contains("version 2"), "{refused}");
    node.stop();

    let node = start_alone(directory.path());
    let later = node.host::<Later>("total").await.expect("it is hosted");
    assert_eq!(later.answer(&Get::Get).await.map(|(total, _)| total), Ok(total));
    node.stop();
}

// Goal: if no release can read an entry, an operator can make the group skip it permanently. Later
// entries are applied, also after a restart, and also by a release that could read the entry.
#[tokio::test]
async fn group_skips_an_unreadable_entry() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = start_alone(directory.path());
    let former = node.host::<Former>("total").await.expect("it is hosted");
    assert_eq!(former.apply(&FormerCommand::Add { by: 5 }).await, Ok(5));
    node.stop();

    let node = start_with_http(directory.path());
    let picky = node.host::<Picky>("total").await.expect("it is hosted");
    let stopped = until(async || {
        let call = picky.apply(&PickyCommand::Add { by: 1 }).deadline("500ms");
        call.await.err().filter(|error| error.code() == Code::GroupStopped)
    });
    let stopped = stopped.await.to_string();
    let index = stopped.split("entry ").nth(1).and_then(|rest| rest.split(':').next());
    let index: u64 = index.and_then(|index| index.parse().ok()).expect("it names the entry");

    let address = node.http().expect("it serves HTTP");
    let pass_over = |index: u64| {
        let url = format!("http://{address}/v1/groups/total/pass-over?index={index}");
        tokio::task::spawn_blocking(move || ureq::post(url).send_empty().map(drop))
    };
    assert!(pass_over(index + 1).await.expect("it ends").is_err(), "it has not stopped there");
    pass_over(index).await.expect("it ends").expect("the group passes over the entry");
    assert_eq!(picky.apply(&PickyCommand::Add { by: 1 }).await, Ok(1));
    node.stop();

    let node = start_with_http(directory.path());
    let picky = node.host::<Picky>("total").await.expect("it is hosted");
    assert_eq!(picky.answer(&Get::Get).await, Ok(1));
    node.stop();
}
