//! States and commands of several releases: versions, earlier states and new fields.

use consensus_actors::{
    __private::core::{
        Decided, GroupId, NodeId, WallTime,
        codec::Encode,
        releases::{Release, Releases},
        replica::{Body, Envelope, GroupCommand, Program, Replica, Versions},
    },
    Replicated as _,
    prelude::*,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::macros::apply;

/// The state of the first release.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "kv")]
struct KvV1 {
    sum: u32,
    #[serde(default)]
    seen: u32,
}

#[replicated(messages = "kv_v1")]
impl KvV1 {
    #[command]
    fn add(&mut self, by: u32) {
        self.sum += by;
    }
}

/// The state of the second release. It keeps the single parts instead of their sum.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Replicated)]
#[replica(name = "kv", version = 2, upcast = KvV2::of_v1)]
struct KvV2 {
    #[serde(default)]
    parts: Vec<u32>,
    seen: u32,
}

impl KvV2 {
    fn of_v1(former: KvV1) -> Self {
        Self { parts: vec![former.sum], seen: former.seen }
    }
}

#[replicated(messages = "kv_v2")]
impl KvV2 {
    #[command]
    fn add(&mut self, by: u32, cx: &mut Cx) {
        self.parts.push(by);
        self.seen += cx.version();
    }

    #[command(since = 2)]
    fn clear(&mut self) {
        self.parts.clear();
    }
}

/// The state of the fifth release. Since the fourth release, parts have a count.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Replicated)]
#[replica(name = "kv", version = 5, upcast(2 = KvV2::of_v1, 4 = <Self as From<KvV2>>::from))]
struct KvV5 {
    parts: Vec<(u32, u32)>,
}

impl From<KvV2> for KvV5 {
    fn from(former: KvV2) -> Self {
        Self { parts: former.parts.into_iter().map(|part| (part, 1)).collect() }
    }
}

#[replicated(messages = "kv_v5")]
impl KvV5 {
    #[query]
    fn count(&self) -> u64 {
        self.parts.len() as u64
    }
}

fn encoded(value: Value) -> Vec<u8> {
    rmp_serde::to_vec_named(&value).expect("JSON is encoded")
}

// Goal: a state of each earlier release is converted correctly, and no present state is read as an
// earlier one.
// Method: restore each form that the fifth release can find. A version that changed nothing has no
// form of its own.
#[test]
fn former_states_are_read() {
    assert_eq!((KvV1::VERSION, KvV1::FORM), (1, 1));
    assert_eq!((KvV2::VERSION, KvV2::FORM), (2, 2));
    assert_eq!((KvV5::VERSION, KvV5::FORM), (5, 4));
    let restore = |form, state| KvV5::restore(form, &mut encoded(state).as_slice());
    let first = restore(1, json!({"sum": 7, "seen": 1})).expect("a state of the first release");
    assert_eq!(first.parts, [(7, 1)]);
    for form in [2, 3] {
        let second = restore(form, json!({"parts": [7, 8], "seen": 1})).expect("of the second");
        assert_eq!(second.parts, [(7, 1), (8, 1)]);
    }
    for form in [4, 5] {
        let present = restore(form, json!({"parts": [[7, 2]]})).expect("of the present form");
        assert_eq!(present.parts, [(7, 2)]);
    }
    assert!(
        restore(4, json!({"parts": [7]})).is_err() && restore(1, json!({"parts": [7]})).is_err()
    );
}

/// Applies a command as the next entry of the log.
fn apply_next<S: StateMachine>(replica: &mut Replica<S>, command: Vec<u8>) {
    let index = replica.applied().next();
    let key = index.0.to_string().into_bytes().into();
    let digest = index.0.into();
    let body = Body::Keyed { key, digest, command: command.into() };
    let envelope = Envelope { at: WallTime(1), body };
    let mut entry = Vec::new();
    envelope.encode(&mut entry);
    let decided = Decided { index, command: Some(entry.into()), ticket: None };
    let reply = replica.apply(&decided);
    assert!(reply.is_some_and(|reply| reply.is_ok()), "{:?}", replica.stopped());
}

fn raise(program: u32, fields: &[&str]) -> Vec<u8> {
    let to = Versions::known(program);
    let fields = fields.iter().map(|field| (*field).to_owned()).collect();
    let mut command = Vec::new();
    GroupCommand::Raise { to, fields }.encode(&mut command);
    command
}

// Goal: fields that were converted from an earlier state are not treated as new, and keep their
// values.
// Method: the second release restores a replica of the first one. It applies commands before and
// after the group is raised to its version.
#[test]
fn converted_data_is_kept() {
    let group = GroupId(3);
    let mut first = Replica::<KvV1>::new(group);
    apply_next(&mut first, raise(1, KvV1::FIELDS));
    apply_next(&mut first, encoded(json!({"add": {"by": 7}})));
    let mut saved = Vec::new();
    first.save(&mut saved).expect("memory does not fail");
    let mut second = Replica::<KvV2>::restore(group, &mut saved.as_slice()).expect("it is read");
    for (version, seen) in [(1, 1), (2, 3)] {
        apply_next(&mut second, raise(version, KvV2::FIELDS));
        apply_next(&mut second, encoded(json!({"add": {"by": 8}})));
        let parts = [&[7][..], &[8; 2][..version as usize]].concat();
        assert_eq!(*second.machine(), KvV2 { parts, seen });
    }
}

fn seven() -> u32 {
    7
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Deterministic)]
struct Inner {
    #[serde(default)]
    flat: u32,
}

/// All fields except `old` are new. Some of them may contain data of an earlier release.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Replicated)]
#[serde(rename_all = "camelCase")]
#[replica(version = 2)]
struct Grown {
    old: u32,
    #[serde(default)]
    #[replica(since = 2)]
    new_one: u32,
    #[serde(default = "seven")]
    seven: u32,
    option: Option<u32>,
    #[serde(default, rename = "other-name")]
    renamed: u32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    r#type: Vec<u32>,
    #[serde(alias = "former", default)]
    alias: u32,
    #[serde(default, rename(serialize = "a", deserialize = "b"))]
    asymmetric: u32,
    #[replica(trust = "the test needs a field that is not stored")]
    #[serde(skip)]
    skipped: u32,
    #[replica(trust = "the test needs a field that is not stored")]
    #[serde(default, skip_deserializing)]
    written: u32,
    needed: u32,
}

#[replicated]
impl Grown {
    #[command]
    fn fill(&mut self, by: u32) {
        *self = Self {
            old: by,
            new_one: by,
            seven: by,
            option: Some(by),
            renamed: by,
            r#type: vec![by],
            alias: by,
            asymmetric: by,
            skipped: by,
            written: by,
            needed: by,
        };
    }
}

// Goal: until the group is raised, a new field keeps its default. A field that may contain data
// which an earlier release stored under another name is not changed.
// Method: a state with a field of each kind, first while the group knows only one of them, and then
// while it knows all.
#[test]
fn only_new_fields_are_reset() {
    let names = [
        "old",
        "newOne",
        "seven",
        "option",
        "other-name",
        "type",
        "alias",
        "a",
        "written",
        "needed",
    ];
    assert_eq!(Grown::FIELDS, names);
    assert_eq!((Grown::field_since("newOne"), Grown::field_since("seven")), (2, 1));
    let mut filled = Grown::default();
    filled.fill(3);
    let mut state = filled.clone();
    state.withhold(&["old".to_owned()]);
    let withheld = Grown {
        new_one: 0,
        seven: 7,
        option: None,
        renamed: 0,
        r#type: Vec::new(),
        ..filled.clone()
    };
    assert_eq!(state, withheld);
    let mut state = filled.clone();
    state.withhold(&names.map(str::to_owned));
    assert_eq!(state, filled);
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Replicated)]
#[replica(version = 2)]
struct Flattened {
    #[serde(flatten)]
    inner: Inner,
    #[serde(default)]
    new: u32,
}

#[replicated]
impl Flattened {
    #[query]
    fn get(&self) -> u32 {
        self.new
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Replicated)]
#[replica(version = 2)]
#[serde(tag = "kind")]
struct Tagged {
    old: u32,
    #[serde(default)]
    new: u32,
}

#[replicated]
impl Tagged {
    #[query]
    fn get(&self) -> u32 {
        self.new
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Replicated)]
#[replica(version = 2)]
#[serde(from = "Inner", into = "Inner")]
struct Converted {
    #[serde(default)]
    new: u32,
}

#[replicated]
impl Converted {
    #[query]
    fn get(&self) -> u32 {
        self.new
    }
}

impl From<Inner> for Converted {
    fn from(inner: Inner) -> Self {
        Self { new: inner.flat }
    }
}

impl From<Converted> for Inner {
    fn from(converted: Converted) -> Self {
        Self { flat: converted.new }
    }
}

// Goal: if the encoded names differ from the names of the fields, no field is treated as new.
#[test]
fn fields_with_unknown_names_are_not_reset() {
    fn kept<S: StateMachine + PartialEq + std::fmt::Debug>(state: S) {
        let mut after = state.clone();
        after.withhold(&["old".to_owned()]);
        assert_eq!(after, state);
        assert!(S::FIELDS.is_empty());
    }
    kept(Flattened { inner: Inner { flat: 3 }, new: 3 });
    kept(Tagged { old: 3, new: 3 });
    kept(Converted { new: 3 });
}

/// A state with a `Serialize` by hand, which uses other names than the fields have.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Replicated)]
#[replica(version = 2)]
struct ByHand {
    #[serde(default)]
    limit: u32,
}

impl Serialize for ByHand {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Inner { flat: self.limit }.serialize(serializer)
    }
}

#[replicated]
impl ByHand {
    #[query]
    fn limit(&self) -> u32 {
        self.limit
    }
}

// The same goal, but the attributes of serde do not show the difference.
#[test]
fn fields_with_a_manual_serialize_are_not_reset() {
    let mut state = ByHand { limit: 3 };
    state.withhold(&["flat".to_owned()]);
    assert_eq!(state, ByHand { limit: 3 });
}

trait Parameter: Serialize + DeserializeOwned + Deterministic + Clone + Send + 'static {}
impl<T: Serialize + DeserializeOwned + Deterministic + Clone + Send + 'static> Parameter for T {}

/// The default of one field depends on a parameter, and the default of another on the whole state.
#[derive(Clone, Serialize, Deserialize, Replicated)]
#[serde(bound = "", default)]
#[replica(version = 3)]
struct Generic<T: Parameter + Default> {
    old: u32,
    limit: u32,
    #[serde(default)]
    last: T,
}

impl<T: Parameter + Default> Default for Generic<T> {
    fn default() -> Self {
        Self { old: 1, limit: 100, last: T::default() }
    }
}

#[replicated]
impl<T: Parameter + Default> Generic<T> {
    #[command(since = 3)]
    fn put(&mut self, last: T, #[arg(default)] limit: Option<u32>) {
        self.last = last;
        self.limit = limit.unwrap_or(self.limit);
    }
}

// Generic states have versions and new fields, like other states.
#[test]
fn generic_states_have_versions() {
    let mut state = Generic::<u64>::default();
    apply(&mut state, json!({"put": {"last": 3, "limit": 9}}));
    state.withhold(&["old".to_owned()]);
    assert_eq!((state.old, state.limit, state.last), (1, 100, 0));
    assert_eq!((Generic::<u64>::VERSION, Generic::<u64>::since("put")), (3, 3));
    assert_eq!(Generic::<u64>::optional_arguments("put"), ["limit"]);
    assert_eq!(Generic::<u64>::NAME, "generic");
}

/// An argument type without `PartialEq`.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Note {
    text: String,
    marks: Vec<f64>,
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Noted {
    count: u64,
}

#[replicated]
impl Noted {
    #[command]
    fn add(&mut self, by: u64, #[arg(default)] note: Note, #[arg(default)] twice: bool) -> u64 {
        self.count +=
            by * (u64::from(twice) + 1) + note.text.len() as u64 + note.marks.len() as u64;
        self.count
    }

    #[query]
    fn get(&self, #[arg(default)] plus: u64) -> u64 {
        self.count + plus
    }
}

// Goal: an optional argument is left out of the encoding exactly when it has its default value.
#[test]
fn defaults_are_left_out() {
    let add = |text: &str, twice| {
        let note = Note { text: text.to_owned(), marks: Vec::new() };
        let command = <Noted as StateMachine>::Command::from(noted::Add { by: 1, note, twice });
        let encoded = rmp_serde::to_vec_named(&command).expect("it is encoded");
        rmp_serde::from_slice::<Value>(&encoded).expect("it is a map")
    };
    assert_eq!(add("", false), json!({"add": {"by": 1}}));
    assert_eq!(add("", true), json!({"add": {"by": 1, "twice": true}}));
    let note = json!({"text": "a", "marks": []});
    assert_eq!(add("a", false), json!({"add": {"by": 1, "note": note}}));
    assert_eq!(apply(&mut Noted::default(), add("", true)), json!(2));
    let get = <Noted as StateMachine>::Query::from(noted::Get { plus: 0 });
    assert_eq!(serde_json::to_value(get).expect("it is encoded"), json!({"get": {}}));
    assert_eq!(Noted::optional_arguments("add"), ["note", "twice"]);
    assert_eq!((Noted::optional_arguments("get"), Noted::since("add")), (&["plus"][..], 1));
}

// Goal: if a node does not know an optional argument, only commands with this argument are refused.
// Method: check commands against the release of a node that lacks one argument, and list the forms
// of a command by which nodes detect missing arguments.
#[test]
fn unknown_arguments_are_refused_where_they_are_given() {
    let peer = NodeId::try_from(2).expect("a node");
    let encoded = |twice| {
        let command = noted::Add { by: 1, note: Note::default(), twice };
        let command = <Noted as StateMachine>::Command::from(command);
        rmp_serde::to_vec_named(&command).expect("it is encoded")
    };
    let mut releases = Releases::new(Release::of::<Noted>(Program::of::<Noted>()), 1);
    let former = Release::of::<Noted>(Program::of::<Noted>()).without_arguments("add", &["twice"]);
    releases.hear(peer, former);
    assert_eq!(releases.check(&encoded(false), [peer].into_iter()), Ok(()));
    let refused = releases.check(&encoded(true), [peer].into_iter()).expect_err("it has it");
    assert!(refused.to_string().contains("\"twice\" of \"add\""), "{refused}");
}
