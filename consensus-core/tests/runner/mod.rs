//! The runner of all golden scripts. Each file in `tests/scripts` shows one property of a protocol.
//!
//! A script has commands above `---`, and below it the trace that they must leave. A command in
//! parentheses writes no trace. `cluster OPTIONS` replaces the three nodes that a script begins
//! with. `UPDATE_GOLDENFILES=1 cargo test` writes new traces. Read the difference before you keep
//! them. A new script is found only after its test program is compiled again.
//!
//! The [`Cluster`] has the clocks, disks and links. A [`Host`] adds the callers and the state
//! machine, and lists its options and verbs:
//!
//! | host | protocols |
//! | --- | --- |
//! | `it/kv_host` | Raft, Multi-Paxos |
//! | `it/paxos/host.rs` | Basic Paxos, Fast Paxos |
//! | `scripted/host.rs` | Zab, EPaxos |

#![expect(dead_code, reason = "two test programs include this module, and each uses a part")]

mod arguments;
mod cluster;
pub(crate) mod disk;
mod host;
pub(crate) mod links;
pub(crate) mod verbs;

use std::{
    error::Error,
    fmt::{Debug, Display},
    fs,
    panic::catch_unwind,
    path::Path,
};

use bytes::Bytes;
use consensus_core::{
    Address, NodeId, RoleId,
    codec::{Decode, Encode},
    mutants::Bug,
};
use goldenscript::{Command, Context};

pub(crate) use self::{
    arguments::Arguments,
    cluster::Cluster,
    host::{Event, Host},
};

/// An error is a command that cannot be carried out. A broken invariant panics instead.
pub(crate) type ScriptResult<T = ()> = Result<T, Box<dyn Error>>;

/// How a run of a script ends.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    SameTrace,
    /// The trace differs from the stored one, or ends at a command that cannot be carried out.
    OtherTrace,
    /// An invariant or an expectation does not hold.
    Panic,
}

/// Runs a script, and compares its trace with the stored one.
pub(crate) fn run<H: Host>(path: &Path) {
    goldenscript::run(&mut Runner::<H>::new(None), path).unwrap_or_else(|error| panic!("{error}"));
}

/// Checks that a script passes, and then runs it with a bug put back.
pub(crate) fn run_with_bug<H: Host>(folder: &str, name: &str, bug: Bug) -> Ending {
    let path = format!("{}/tests/scripts/{folder}/{name}", env!("CARGO_MANIFEST_DIR"));
    let script = fs::read_to_string(path).expect("the script is there");
    assert_eq!(ending::<H>(&script, None), Ending::SameTrace, "{name} passes");
    ending::<H>(&script, Some(bug))
}

fn ending<H: Host>(script: &str, bug: Option<Bug>) -> Ending {
    match catch_unwind(|| goldenscript::generate(&mut Runner::<H>::new(bug), script)) {
        Ok(Ok(traced)) if traced == script => Ending::SameTrace,
        Ok(_) => Ending::OtherTrace,
        Err(_) => Ending::Panic,
    }
}

struct Runner<H: Host> {
    cluster: Cluster<H>,
    bug: Option<Bug>,
}

impl<H: Host> Runner<H> {
    fn new(bug: Option<Bug>) -> Self {
        Self { cluster: Cluster::start("", bug), bug }
    }
}

impl<H: Host> goldenscript::Runner for Runner<H> {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> ScriptResult<String> {
        let mut arguments = Arguments::of_command(command);
        self.cluster.trace = Some(Vec::new());
        match command.name.as_str() {
            "cluster" => self.cluster = H::start(&mut arguments, self.bug)?,
            verb => H::run(&mut self.cluster, verb, &mut arguments)?,
        }
        arguments.reject_unused()?;
        let lines = self.cluster.trace.take().unwrap_or_default();
        Ok(lines.join("\n"))
    }
}

/// Commands for tests that are written in Rust. They leave no trace.
impl<H: Host> Cluster<H> {
    /// Starts a cluster with the options of the verb `cluster`.
    pub(crate) fn start(options: &str, bug: Option<Bug>) -> Self {
        let mut options = Arguments::of_text(options);
        let cluster = H::start(&mut options, bug).expect("the options are valid");
        options.reject_unused().expect("the options are known");
        cluster
    }

    /// Carries out a command, such as `deliver 1 2`.
    pub(crate) fn execute(&mut self, command: &str) {
        let mut arguments = Arguments::of_text(command);
        let verb = arguments.word().expect(command);
        H::run(self, verb, &mut arguments).expect(command);
        arguments.reject_unused().expect(command);
    }
}

/// Returns the node with this number.
pub(crate) fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("tests use positive numbers")
}

/// Returns the address of the process on a node that has only one.
pub(crate) fn only(node: NodeId) -> Address {
    Address { node, seat: RoleId::ONLY }
}

/// Formats a value, or `none`.
pub(crate) fn or_none(value: Option<impl Display>) -> String {
    value.map_or_else(|| "none".into(), |value| value.to_string())
}

/// A value that can be compared with its decoded copy.
pub(crate) trait RoundTrip: Encode + Decode + PartialEq + Debug {}

impl<T: Encode + Decode + PartialEq + Debug> RoundTrip for T {}

/// Encodes a message or a record, and checks that it decodes to the same value.
fn encode<T: RoundTrip>(value: &T) -> Bytes {
    let bytes = Bytes::from(value.encoded());
    assert_eq!(&decode::<T>(&bytes), value, "messages and records survive their encoding");
    bytes
}

fn decode<T: Decode>(bytes: &Bytes) -> T {
    T::decode_all(bytes.clone()).expect("what was encoded can be decoded")
}
