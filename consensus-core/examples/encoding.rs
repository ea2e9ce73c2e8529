//! What it costs to refuse values that cannot be read back: the encoder beside that of `rmp_serde`,
//! and a snapshot that is read back beside one that is not.
//!
//! ```console
//! $ cargo run --release -p consensus-core --features mutants --example encoding
//! ```
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::print_stdout,
    reason = "it measures, and says what"
)]

use std::{collections::BTreeMap, hint::black_box, time::Instant};

use consensus_core::{
    Cx, Decided, GroupId, Interface, Members, NodeId, StateMachine, WallTime,
    codec::Encode,
    journal::MemoryDisk,
    msgpack::write_command,
    replica::{Body, Envelope, Replica},
    snapshot::{Cut, Draft, Mutant},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

const GROUP: GroupId = GroupId(1);

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Add(Add),
    Put(Put),
    Order(Order),
}

#[derive(Clone, Serialize, Deserialize)]
struct Add {
    by: i64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Put {
    key: String,
    value: String,
}

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    id: u64,
    customer: Option<String>,
    lines: Vec<Line>,
    paid: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    article: String,
    count: u32,
    note: Option<String>,
}

fn main() {
    let line = Line { article: "a-4711".into(), count: 3, note: None };
    let customer = Some("somebody".into());
    let order = Order { id: 5, customer, lines: vec![line; 10], paid: Some(100) };
    let put = Put { key: "key-17".into(), value: "x".repeat(64) };
    println!("encoding, ns each: rmp_serde, ours, ratio; medians of 41 pairs");
    compare("add", &Command::Add(Add { by: 3 }));
    compare("put", &Command::Put(put));
    compare("order of ten lines", &Command::Order(order));
    compare("reply", &Some(17_u64));
    snapshots();
}

/// Encodes a value by turns with either, many times.
fn compare<T: Serialize + DeserializeOwned>(name: &str, value: &T) {
    let mut bytes = Vec::with_capacity(1 << 12);
    let mut pairs: Vec<(f64, f64)> = (0..41)
        .map(|_| {
            let plain = timed(|| {
                bytes.clear();
                rmp_serde::encode::write_named(&mut bytes, black_box(value)).expect("it encodes");
                black_box(&bytes);
            });
            let ours = timed(|| {
                bytes.clear();
                write_command(&mut bytes, black_box(value)).expect("it encodes");
                black_box(&bytes);
            });
            (plain, ours)
        })
        .collect();
    pairs.sort_by(|a, b| (a.1 / a.0).total_cmp(&(b.1 / b.0)));
    let (plain, ours) = pairs[pairs.len() / 2];
    println!("{name}: {plain:.1}, {ours:.1}, {:.2}", ours / plain);
}

/// Returns how many nanoseconds it takes.
fn timed(mut act: impl FnMut()) -> f64 {
    const TIMES: u32 = 50_000;
    let began = Instant::now();
    for _ in 0..TIMES {
        act();
    }
    began.elapsed().as_nanos() as f64 / f64::from(TIMES)
}

/// A hundred thousand items of a kibibyte each.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Shelf {
    items: BTreeMap<u64, String>,
}

impl StateMachine for Shelf {
    type Command = u64;
    type Reply = ();
    type Query = ();
    type Answer = ();

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, count: u64) {
        self.items = (0..count).map(|at| (at, format!("{at:01024}"))).collect();
    }

    fn answer(&self, (): ()) {}
}

fn snapshots() {
    let mut replica = Replica::<Shelf>::new(GROUP);
    let command = rmp_serde::to_vec_named(&100_000_u64).expect("a number encodes").into();
    let body = Body::Keyed { key: "fill".into(), digest: 1, command };
    let command = Some(Envelope { at: WallTime(1), body }.encoded().into());
    replica.apply(&Decided { index: replica.applied().next(), command, ticket: None });
    println!("snapshots of 100 MB in memory, ms: written, and written and read back");
    for _ in 0..5 {
        let [plain, read_back] = [false, true].map(|is_read_back| {
            let members: Members = NodeId::new(1).into_iter().collect();
            let cut = Cut { index: replica.applied(), term: 1, membership: members.into() };
            let draft = Draft::begin(MemoryDisk::new(), GROUP, cut, 1 << 20).expect("it begins");
            let draft =
                if is_read_back { draft } else { draft.with_mutant(Mutant::SnapshotNotReadBack) };
            let copy = replica.clone();
            let began = Instant::now();
            draft.save_and_drop(copy).expect("it is saved");
            began.elapsed().as_millis()
        });
        println!("{plain}, {read_back}");
    }
}
