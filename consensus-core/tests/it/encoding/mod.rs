//! Tests that a written value reads back equal. Other values are refused by the encoder, or cannot
//! be read back.

mod parts;
mod shapes;

use std::{collections::BTreeMap, marker::PhantomData};

use consensus_core::{
    Cx, Decided, GroupId, Index, Interface, Members, StateMachine, WallTime,
    codec::Encode,
    journal::MemoryDisk,
    msgpack::{COMMAND_DEPTH_MAX, STATE_DEPTH_MAX, STATE_STACK_BYTES, write_command},
    replica::{Body, GroupCommand, Rejection, Replica, Reply, Versions},
    snapshot::{Cut, Draft, Manifest, Reader, SnapshotError},
};
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use serde::{Deserialize, Serialize, Serializer, ser::SerializeSeq};

use self::shapes::{
    Adjacent, Draw, Flat, Kind, Numbers, Options, Patch, Shape, Skips, Tagged, Texts, Unordered,
    Untagged,
};
use crate::{kv, runner::id};

const GROUP: GroupId = GroupId(8);

/// A state with one value. A command contains the seed from which the value is drawn.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(bound = "")]
struct Holder<T: Shape> {
    value: T,
}

impl<T: Shape> StateMachine for Holder<T> {
    type Command = u64;
    type Reply = ();
    type Query = ();
    type Answer = ();

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, seed: u64) {
        self.value = T::draw(&mut ChaCha8Rng::seed_from_u64(seed));
    }

    fn answer(&self, (): ()) {}
}

/// Jobs, some of which have a result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Jobs {
    jobs: BTreeMap<String, Job>,
    /// The value that [`JobCommand::Nest`] sets.
    nested: Option<Box<Nested>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Job {
    note: String,
    result: Option<Option<u8>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Nested {
    label: String,
    inner: Option<Box<Self>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum JobCommand {
    /// Ends a job, and returns its result.
    End { job: String, result: Option<u8> },
    /// Sets a part of the state to a value with this many nested levels.
    Nest { levels: u16 },
    /// Does nothing. Its argument may be deeply nested.
    Look { at: Box<Nested> },
}

impl StateMachine for Jobs {
    type Command = JobCommand;
    type Reply = Option<Option<u8>>;
    type Query = String;
    type Answer = Option<Option<u8>>;

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, command: JobCommand) -> Option<Option<u8>> {
        match command {
            JobCommand::End { job, result } => {
                let job = self.jobs.entry(job).or_default();
                job.result = Some(result);
                job.result
            }
            JobCommand::Nest { levels } => {
                self.nested = nested(levels);
                None
            }
            JobCommand::Look { .. } => None,
        }
    }

    fn answer(&self, job: String) -> Option<Option<u8>> {
        self.jobs.get(&job).and_then(|job| job.result)
    }
}

fn nested(levels: u16) -> Option<Box<Nested>> {
    (0..levels).fold(None, |inner, _| Some(Box::new(Nested { label: String::new(), inner })))
}

/// Applies a command under a new idempotency key.
fn apply<S: StateMachine>(replica: &mut Replica<S>, command: Vec<u8>) -> Reply {
    let index = replica.applied().next();
    let key = index.0.to_le_bytes().to_vec().into();
    let digest = index.0.into();
    let body = Body::Keyed { key, digest, command: command.into() };
    let command = Some(kv::envelope(WallTime(5), body));
    replica.apply(&Decided { index, command, ticket: None }).expect("a command has a reply")
}

/// Returns a replica in which these jobs have ended.
pub(crate) fn ended(jobs: &[(&str, Option<u8>)]) -> Replica<Jobs> {
    let mut replica = Replica::new(GROUP);
    for (job, result) in jobs {
        let end = JobCommand::End { job: (*job).to_owned(), result: *result };
        apply(&mut replica, encoded(&end)).expect("it has a reply");
    }
    replica
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    kv::encode(value).into()
}

/// Takes a snapshot on an empty disk.
pub(crate) fn save<S: StateMachine>(
    disk: &mut MemoryDisk,
    replica: Replica<S>,
) -> Result<Manifest, SnapshotError> {
    let members: Members = (1..=3).map(id).collect();
    let cut = Cut { index: replica.applied(), term: 1, membership: members.into() };
    Draft::begin(disk, GROUP, cut, 64)?.save_within(replica, || u64::MAX)
}

/// Checks random values of a type. An accepted value has the encoding of `rmp_serde`, and never
/// reads back as another value. A value that reads back equal is never refused. Returns how many
/// values were accepted in a state, and how many were refused.
fn check<T: Shape>(_: PhantomData<T>) -> (u32, u32) {
    let mut taken = 0;
    let mut refused = 0;
    for seed in 0..200 {
        let value = T::draw(&mut ChaCha8Rng::seed_from_u64(seed));
        let plain = encoded(&value);
        let read = rmp_serde::from_slice::<T>(&plain).ok();
        let is_read_back = read.as_ref() == Some(&value);

        let mut written = Vec::new();
        match write_command(&mut written, &value) {
            Ok(()) => {
                assert_eq!(written, plain);
                assert!(is_read_back || read.is_none(), "{value:?} is read as {read:?}");
            }
            Err(error) => assert!(!is_read_back, "{value:?} is refused: {error}"),
        }

        let mut replica = Replica::<Holder<T>>::new(GROUP);
        apply(&mut replica, encoded(&seed)).expect("it has a reply");
        let mut disk = MemoryDisk::new();
        match save(&mut disk, replica) {
            Ok(manifest) => {
                let restored = Reader::new(disk, manifest).restore::<Holder<T>>();
                assert_eq!(restored.expect("it was read back").machine().value, value);
                taken += 1;
            }
            Err(error) => {
                assert!(!is_read_back, "{value:?} is refused: {error}");
                refused += 1;
            }
        }
    }
    (taken, refused)
}

// Goal: a written value reads back equal, and a value that can be read back is never refused.
// Method: random values of types of many shapes, as commands and as states.
#[test]
fn written_values_read_back_equal() {
    let all = (200, 0);
    assert_eq!(check(PhantomData::<Numbers>), all);
    assert_eq!(check(PhantomData::<Texts>), all);
    assert_eq!(check(PhantomData::<Adjacent>), all);
    assert_eq!(check(PhantomData::<Patch>), all, "its own way to read `Some(None)` counts");
    for (name, (taken, refused)) in [
        ("options", check(PhantomData::<Options>)),
        ("enums", check(PhantomData::<Kind>)),
        ("tagged enums", check(PhantomData::<Tagged>)),
        ("untagged enums", check(PhantomData::<Untagged>)),
        ("flattened structs", check(PhantomData::<Flat>)),
        ("fields left out", check(PhantomData::<Skips>)),
        ("entries without an order", check(PhantomData::<Unordered>)),
    ] {
        assert!(taken > 5 && refused > 5, "{name}: {taken} taken, {refused} refused");
    }
}

/// Each field can have a value that is refused.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Order {
    jobs: Vec<Job>,
    by_name: BTreeMap<String, Option<()>>,
    endless: Option<Endless>,
}

#[derive(Clone, Debug, Deserialize)]
struct Endless;

impl Serialize for Endless {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_seq(Some(usize::MAX))?.end()
    }
}

// Goal: the error for a refused value names the path of its field, the reason, and a way to fix it.
#[test]
fn error_names_the_refused_field() {
    let said = |order: Order| write_command(&mut Vec::new(), &order).unwrap_err().to_string();
    let job = |result| Job { note: "done".into(), result };
    let jobs = vec![job(None), job(Some(Some(1))), job(None), job(Some(None))];
    assert_eq!(
        said(Order { jobs, ..Order::default() }),
        "`jobs[3].result`: `Some(None)` reads back as `None`; use an enum, or a struct around the \
         inner `Option`"
    );
    let by_name = [("a".into(), None), ("b".into(), Some(()))].into();
    assert_eq!(
        said(Order { by_name, ..Order::default() }),
        "`by_name.b`: `Some` around a unit or a null reads back as `None`; use a `bool` or an \
         enum, or a struct around what is inside"
    );
    assert_eq!(
        said(Order { endless: Some(Endless), ..Order::default() }),
        "`endless`: it has more than 4294967295 items or bytes"
    );
}

fn on_thread(stack_bytes: usize, test: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(stack_bytes).spawn(test);
    thread.expect("there is a thread").join().expect("the test passes");
}

// Goal: a command with the maximum nesting depth can be read on any thread. A deeper one is refused
// where it is encoded. It is also refused if another program encoded it, however deep it is.
// Method: a thread with the default stack size of replicas. The command is an enum that contains a
// struct.
#[test]
fn depth_of_commands_is_bounded() {
    on_thread(2 << 20, || {
        let look = |levels| JobCommand::Look { at: nested(levels).expect("there are some") };
        let deepest = look(COMMAND_DEPTH_MAX - 2);
        let deeper = look(COMMAND_DEPTH_MAX - 1);
        let mut written = Vec::new();
        write_command(&mut written, &deepest).expect("it is not too deep");
        assert_eq!(written, encoded(&deepest));
        let mut replica = Replica::<Jobs>::new(GROUP);
        assert!(replica.check_command(&written).is_ok());
        assert_eq!(apply(&mut replica, written), Ok(encoded(&()).into()));

        let refused = write_command(&mut Vec::new(), &deeper).expect_err("it is too deep");
        assert!(refused.path().starts_with("Look.at.inner.inner"), "{refused}");
        assert!(refused.to_string().contains("deeper than 160 levels"), "{refused}");
        let lists = vec![0x91; 1 << 20];
        let variants = b"\x81\xa4Look".repeat(1 << 17);
        for deep in [encoded(&deeper), lists, variants] {
            assert!(replica.check_command(&deep).unwrap_err().contains("deeper than 160 levels"));
            assert_eq!(replica.query(&deep), Err(Rejection::Malformed));
        }
    });
}

// Goal: a state may be nested as deeply as its reader supports. A deeper one is refused.
#[test]
fn depth_of_states_is_bounded() {
    on_thread(STATE_STACK_BYTES, || {
        let nest = |levels| {
            let mut replica = Replica::<Jobs>::new(GROUP);
            apply(&mut replica, encoded(&JobCommand::Nest { levels })).expect("it has a reply");
            replica
        };
        let mut disk = MemoryDisk::new();
        let saved = save(&mut disk, nest(STATE_DEPTH_MAX - 1)).expect("it is not too deep");
        let restored = Reader::new(disk, saved).restore::<Jobs>().expect("it is read back");
        assert_eq!(restored.machine(), nest(STATE_DEPTH_MAX - 1).machine());

        let refused = save(&mut MemoryDisk::new(), nest(STATE_DEPTH_MAX)).expect_err("too deep");
        assert!(refused.to_string().contains("deeper than 1023 levels"), "{refused}");
    });
}

// Goal: no caller gets a wrong reply. In a group at the first version, replicas store the replies
// that former releases store. At later versions the command is applied, and its outcome is that of
// a panic.
#[test]
fn no_caller_gets_a_wrong_reply() {
    let end = |job: &str| encoded(&JobCommand::End { job: job.into(), result: None });
    let mut replica = Replica::<Jobs>::new(GROUP);
    assert_eq!(apply(&mut replica, end("first")), Ok(encoded(&()).into()));
    let raise = GroupCommand::Raise { to: Versions::known(1), fields: Vec::new() };
    apply(&mut replica, raise.encoded()).expect("it has a reply");
    assert_eq!(apply(&mut replica, end("second")), Err(Rejection::Panicked));
    assert_eq!(replica.machine().jobs["second"].result, Some(None), "it is applied");
    assert_eq!(replica.query(&encoded(&"second")), Err(Rejection::Panicked));
    assert_eq!(replica.query(&encoded(&"third")), Ok(encoded(&()).into()));
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Former {
    total: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct WithField {
    total: u64,
    name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct WithType {
    total: String,
}

macro_rules! drawn_empty {
    ($($kind:ty),+) => {
        $(impl Draw for $kind {
            fn draw(_: &mut ChaCha8Rng) -> Self {
                Self::default()
            }
        })+
    };
}
drawn_empty!(Former, WithField, WithType);

// Goal: a state that the present struct cannot read is not reported as damaged. The error names the
// field, and both ways to fix it.
#[test]
fn error_names_the_field_that_changed_its_type() {
    let mut disk = MemoryDisk::new();
    let mut replica = Replica::<Holder<Former>>::new(GROUP);
    apply(&mut replica, encoded(&1_u64)).expect("it has a reply");
    assert_eq!(replica.applied(), Index(1));
    let saved = save(&mut disk, replica).expect("it is read back");
    let field = Reader::new(disk.clone(), saved.clone()).restore::<Holder<WithField>>();
    let kind = Reader::new(disk, saved).restore::<Holder<WithType>>();
    let said = [field.unwrap_err().to_string(), kind.unwrap_err().to_string()];
    assert!(said[0].contains("missing field `name` at `value`"), "{}", said[0]);
    assert!(said[1].contains("expected a string at `value.total`"), "{}", said[1]);
    for said in said {
        assert!(said.contains("`#[serde(default)]`") && said.contains("upcast = .."), "{said}");
    }
}
