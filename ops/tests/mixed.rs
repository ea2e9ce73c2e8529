//! The application for `test_operators.py`: a plain group, a family with transactions, eventual
//! families and sagas in one program. Each effect has a name, so that the test can count it.
//!
//! It takes orders on its standard input, and prints one line for each. A name starts a saga.
//! `PROTOCOL NODE NODE` runs a transaction without a group, with the services of two nodes.

use std::{
    io::{self, Write},
    sync::{Mutex, OnceLock},
};

use consensus_actors::{
    Protocol,
    effects::Target,
    eventual::{AddWinsSet, Counter, LastWrite},
    prelude::*,
    saga::{Guard, Guarded, Request, SagaCx, StepOutcome},
    transaction::{
        BranchInfo, Bytes, CommitProtocol, Participant, ParticipantFuture, TransactionId, Vote,
    },
};

static DIARY: OnceLock<DiaryClient> = OnceLock::new();

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    DIARY.set(node.host::<Diary>("diary").await?).ok();
    node.family::<Account>("bank").groups(2).await?;
    // PBFT has no messages.
    node.family::<Relay>("relays").groups(2).each(|group| group.protocol(Protocol::Raft)).await?;
    for name in ["carts", "notes"] {
        node.family::<Cart>(name).each(|group| group.protocol(Protocol::Eventual)).await?;
    }
    let sagas = node.sagas("trips").register::<Trip>().await?;
    for name in std::env::var("LATER_GROUPS").unwrap_or_default().split_whitespace() {
        node.host::<Diary>(name).await?;
        node.family::<Cart>(format!("{name}-carts"))
            .each(|group| group.protocol(Protocol::Eventual))
            .await?;
    }
    node.participant(format!("tally{}", node.id()), Tally::default())?;
    let caller = node.clone();
    std::thread::spawn(move || {
        let system = actix_rt::System::new();
        for line in io::stdin().lines().map_while(Result::ok) {
            let answer = system.block_on(async {
                match line.split(' ').collect::<Vec<_>>()[..] {
                    [protocol, left, right] => tally(&caller, protocol, [left, right]).await,
                    _ => sagas
                        .start_once(&line, Trip { name: line.clone() })
                        .await
                        .map(|_| "started".into()),
                }
            });
            let answer = answer.unwrap_or_else(|error| error.to_string());
            writeln!(io::stdout(), "{answer}").ok();
        }
    });
    node.run().await
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(version = 2, events = String)]
struct Diary {
    names: Vec<String>,
    reminded: Vec<String>,
    guard: Guard,
}

#[replicated]
impl Diary {
    #[command]
    fn write(&mut self, name: String, cx: &mut Cx<Self>) -> u64 {
        cx.schedule(
            &name,
            cx.time() + std::time::Duration::from_millis(200),
            diary::Remind { name: name.clone() },
        );
        self.names.push(name);
        self.names.len() as u64
    }

    #[command(internal)]
    fn remind(&mut self, name: String, cx: &mut Cx<Self>) {
        cx.emit(&name);
        self.reminded.push(name);
    }

    #[query]
    fn reminded(&self) -> Vec<String> {
        self.reminded.clone()
    }

    #[command]
    fn step(&mut self, of: Request, name: String) -> Guarded<()> {
        self.guard.act(of, || {
            self.names.push(name);
            Ok::<_, &str>(())
        })
    }

    #[command]
    fn version(&mut self, cx: &mut Cx) -> u32 {
        cx.version()
    }

    #[query]
    fn names(&self) -> Vec<String> {
        self.names.clone()
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Account {
    names: Vec<String>,
}

#[replicated]
impl Account {
    #[command(tx)]
    fn book(&mut self, name: String) -> u64 {
        self.names.push(name);
        self.names.len() as u64
    }

    #[command(tx)]
    fn measure(&mut self, text: String) -> u64 {
        text.len() as u64
    }

    #[query]
    fn names(&self) -> Vec<String> {
        self.names.clone()
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
struct Cart {
    items: AddWinsSet<String>,
    taken: AddWinsSet<String>,
    puts: Counter,
    note: LastWrite<String>,
}

#[replicated]
impl Cart {
    #[command]
    fn put(&mut self, name: String, cx: &mut Cx) {
        self.items.insert(cx, name);
        self.puts.add(cx, 1);
    }

    #[command]
    fn take(&mut self, name: String, cx: &mut Cx) {
        if self.items.contains(&name) {
            self.items.remove(cx, &name);
            self.taken.insert(cx, name);
        }
    }

    #[command]
    fn set_note(&mut self, text: String, cx: &mut Cx) {
        self.note.set(cx, text);
    }

    /// Each item, after whether it was taken.
    #[index]
    fn item(&self) -> Vec<(bool, String)> {
        let present = self.items.iter().map(|name| (false, name.clone()));
        present.chain(self.taken.iter().map(|name| (true, name.clone()))).collect()
    }

    /// Returns the items, those that were taken, the number of puts, and the length of the note.
    #[query]
    fn show(&self) -> (Vec<String>, Vec<String>, i64, u64) {
        let names = |set: &AddWinsSet<String>| set.iter().cloned().collect();
        let note = self.note.get().map_or(0, |note| note.len() as u64);
        (names(&self.items), names(&self.taken), self.puts.value(), note)
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = u8, outbox)]
struct Relay {
    names: Vec<String>,
}

#[replicated]
impl Relay {
    /// Notes a name, and passes it on to the next lower key.
    #[command]
    fn pass(&mut self, name: String, cx: &mut Cx<Self>) {
        self.names.push(name.clone());
        if let Ok(key @ 1_u8..) = cx.key().parse() {
            cx.send(Target::<Self>::named("relays").at(key - 1), relay::Pass { name });
        }
    }

    #[query]
    fn names(&self) -> Vec<String> {
        self.names.clone()
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Trip {
    name: String,
}

#[saga(version = 1)]
impl Trip {
    #[step(pivot, timeout = "2s", retry(backoff = "50ms..500ms"))]
    async fn depart(&self, cx: &SagaCx) -> StepOutcome<()> {
        write_step(cx, format!("{}-out", self.name)).await
    }

    #[step(retriable, timeout = "2s", retry(backoff = "50ms..500ms"))]
    async fn come_back(&self, cx: &SagaCx) -> StepOutcome<()> {
        write_step(cx, format!("{}-back", self.name)).await
    }
}

async fn write_step(cx: &SagaCx, name: String) -> StepOutcome<()> {
    DIARY.get().expect("it is hosted before the sagas").step(cx.request(), name).await.into()
}

/// Returns how many transactions each of the two services had committed before this one.
async fn tally(node: &Node, protocol: &str, nodes: [&str; 2]) -> consensus_actors::Result<String> {
    let protocol = match protocol {
        "paxos_commit" => CommitProtocol::PaxosCommit,
        _ => CommitProtocol::ThreePhaseCommit,
    };
    let [left, right] =
        nodes.map(|id| node.remote_participant(format!("tally{id}")).call::<u64>(&()));
    let (left, right) =
        node.transaction().branch(left?).branch(right?).protocol(protocol).commit().await?;
    Ok(format!("{left} {right}"))
}

/// A service that counts its commits in memory. It has one prepared branch at a time.
#[derive(Default)]
struct Tally(Mutex<(u64, Option<BranchInfo>)>);

type Answer<'a, T> = ParticipantFuture<'a, consensus_actors::Result<T>>;

impl Tally {
    fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut u64, &mut Option<BranchInfo>) -> T,
    ) -> Answer<'_, T> {
        let (count, prepared) = &mut *self.0.lock().expect("no holder panics");
        Box::pin(std::future::ready(Ok(work(count, prepared))))
    }
}

impl Participant for Tally {
    fn prepare(&self, info: BranchInfo, _: Bytes) -> Answer<'_, Vote> {
        self.with(|count, prepared| {
            let holder = prepared.get_or_insert(info);
            if *holder != info {
                return Vote::Conflict;
            }
            Vote::yes(count).expect("a number can be encoded")
        })
    }

    fn commit(&self, id: TransactionId) -> Answer<'_, ()> {
        self.with(|count, prepared| {
            if prepared.is_some_and(|branch| branch.id == id) {
                *prepared = None;
                *count += 1;
            }
        })
    }

    fn abort(&self, id: TransactionId) -> Answer<'_, ()> {
        self.with(|_, prepared| {
            if prepared.is_some_and(|branch| branch.id == id) {
                *prepared = None;
            }
        })
    }

    fn in_doubt(&self) -> Answer<'_, Vec<BranchInfo>> {
        self.with(|_, prepared| Vec::from_iter(*prepared))
    }
}
