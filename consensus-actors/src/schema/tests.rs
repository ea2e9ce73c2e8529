//! Tests of tracing types, and of judging changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    num::NonZeroU32,
    time::Duration,
};

use consensus_core::{Cx, Interface, StateMachine};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    Update,
    changes::{self, Program, Verdict},
    compare, denies_unknown_fields, file,
    shape::{self, Lines, restore_type_names},
};

/// A state machine with any type as its state, and any type as the argument of its one command.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
struct Of<S, A>(S, #[serde(skip)] std::marker::PhantomData<fn() -> A>);

impl<S: Default, A> Default for Of<S, A> {
    fn default() -> Self {
        Self(S::default(), std::marker::PhantomData)
    }
}

#[derive(Serialize, Deserialize)]
enum Command<A> {
    Put { it: A },
}

trait Any: Serialize + DeserializeOwned + Send + 'static {}
impl<T: Serialize + DeserializeOwned + Send + 'static> Any for T {}

impl<S: Any + Clone + Default, A: Any + Clone> StateMachine for Of<S, A> {
    type Command = Command<A>;
    type Reply = ();
    type Query = ();
    type Answer = ();
    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, _: Command<A>) {}
    fn answer(&self, (): ()) {}
}

/// Returns the lines of a state, without those of the command.
fn traced<S: Any + Clone + Default>() -> Vec<String> {
    let lines = shape::describe::<Of<S, u8>>(&[], Vec::new(), shape::EffectTypes::default(), &[]);
    let lines = lines.iter().map(|(key, text)| format!("{key} = {text}"));
    lines.filter(|line| !line.starts_with("command")).collect()
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Wrapped<T> {
    it: T,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Shop {
    orders_by_id: BTreeMap<u64, Vec<Order>>,
    #[serde(default)]
    open_until: Option<Duration>,
    key: [u8; 32],
    #[serde(alias = "a_former_name", alias = "zz")]
    pair: (u8, String),
    of_numbers: Wrapped<u64>,
    of_texts: Wrapped<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
enum Order {
    #[default]
    Draft,
    Placed(Id),
    Paid {
        #[serde(rename = "sum")]
        cents: u64,
        by: Option<IpAddr>,
    },
    Sent(u32, char),
}

#[derive(Clone, Serialize, Deserialize)]
struct Id(String);

// Goal: all types within a state are traced as they are encoded, down to numbers and texts.
// Method: a state with everything that serde's derive supports. One generic type is used with two
// parameters.
#[test]
fn types_are_traced_to_their_leaves() {
    let expected = [
        "state = Shop",
        "Duration.nanos = u32",
        "Duration.secs = u64",
        "IpAddr::V4 = 4 x u8",
        "IpAddr::V6 = 16 x u8",
        "Order::Draft = nothing",
        "Order::Paid = fields",
        "Order::Placed = text",
        "Order::Sent = (u32, char)",
        "Order::Paid.by = option<IpAddr>, optional",
        "Order::Paid.sum = u64",
        "Shop.key = 32 x u8",
        "Shop.ofNumbers = Wrapped",
        "Shop.ofTexts = Wrapped_2",
        "Shop.openUntil = option<Duration>, optional",
        "Shop.ordersById = map<u64, list<Order>>",
        "Shop.pair = (u8, text)",
        "Wrapped.it = u64",
        "Wrapped_2.it = text",
    ];
    let mut found = traced::<Shop>();
    let mut expected = expected.to_vec();
    found.sort();
    expected.sort_unstable();
    assert_eq!(found, expected);
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Tree {
    kind: Kind,
    children: Vec<Self>,
    next: Option<Box<Self>>,
    leaf: Option<Leaf>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Leaf {
    expression: Expression,
}

#[derive(Clone, Serialize, Deserialize)]
enum Expression {
    Sum(Box<Self>, Box<Self>),
    Not(Box<Self>),
    Number(i64),
    Named(Option<Id>),
}

impl Default for Expression {
    fn default() -> Self {
        Self::Number(0)
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Nest(Vec<Self>);

macro_rules! many {
    ($($name:ident),* $(,)?) => {
        #[derive(Clone, Default, Serialize, Deserialize)]
        enum Kind {
            #[default]
            $($name),*
        }
        const KINDS: usize = [$(stringify!($name)),*].len();
    };
}

many!(
    A0, A1, A2, A3, A4, A5, A6, A7, A8, A9, B0, B1, B2, B3, B4, B5, B6, B7, B8, B9, C0, C1, C2, C3,
    C4, C5, C6, C7, C8, C9, D0, D1, D2, D3, D4, D5, D6, D7, D8, D9, E0, E1, E2, E3, E4, E5, E6, E7,
    E8, E9, F0, F1, F2, F3, F4, F5, F6, F7, F8, F9, G0, G1, G2, G3, G4, G5, G6, G7, G8, G9,
);

// Goal: tracing a type that contains itself ends, and still finds all variants of an enum.
#[test]
fn recursive_types_and_all_variants_are_traced() {
    let lines = traced::<Tree>();
    let has = |line: &str| assert!(lines.contains(&line.to_owned()), "{line} is not in {lines:#?}");
    has("Tree.children = list<Tree>");
    has("Tree.next = option<Tree>, optional");
    has("Tree.leaf = option<Leaf>, optional");
    has("Expression::Sum = (Expression, Expression)");
    has("Expression::Not = Expression");
    has("Expression::Number = i64");
    has("Expression::Named = option<text>");
    assert_eq!(lines.iter().filter(|line| line.starts_with("Kind::")).count(), KINDS);
    assert_eq!(traced::<Nest>(), ["state = Nest", "type Nest = list<Nest>"]);
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Guarded {
    first: Option<Never>,
    address: Option<Address>,
    count: Option<NonZeroU32>,
    range: Option<Range>,
    second: Vec<Never>,
    last: u8,
}

/// Refuses every value.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String")]
struct Never(String);

impl TryFrom<String> for Never {
    type Error = String;

    fn try_from(_: String) -> Result<Self, String> {
        Err("it is none".to_owned())
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String")]
struct Address(String);

impl TryFrom<String> for Address {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text.contains('@') { Ok(Self(text)) } else { Err("it has no @".to_owned()) }
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "Bounds")]
struct Range {
    low: u32,
    high: u32,
}

#[derive(Deserialize)]
struct Bounds {
    low: u32,
    high: u32,
}

impl TryFrom<Bounds> for Range {
    type Error = String;

    fn try_from(Bounds { low, high }: Bounds) -> Result<Self, String> {
        if low < high { Ok(Self { low, high }) } else { Err("it is empty".to_owned()) }
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Strict {
    never: Never,
    kind: Order,
    either: Wrapped<Never>,
    last: Wrapped<u64>,
}

// Goal: a type that refuses sample values does not hide the fields next to it.
// Method: types that accept few values, and one that accepts none, in options and outside.
#[test]
fn types_that_refuse_values_hide_no_fields() {
    let lines = traced::<Guarded>();
    let has = |line: &str| assert!(lines.contains(&line.to_owned()), "{line} is not in {lines:#?}");
    has("Guarded.first = option<text>, optional");
    has("Guarded.address = option<text>, optional");
    has("Guarded.count = option<u32>, optional");
    has("Guarded.range = option<Bounds>, optional");
    has("Guarded.second = list<text>");
    has("Guarded.last = u8");
    has("Bounds.high = u32");
    let lines = traced::<Vec<Strict>>();
    let has = |line: &str| assert!(lines.contains(&line.to_owned()), "{line} is not in {lines:#?}");
    has("Strict.never = text");
    has("Strict.kind = Order");
    has("Order::Paid.sum = u64");
    has("Order::Sent = (u32, char)");
    has("Wrapped.it = text");
    has("Wrapped_2.it = u64");
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Odd {
    plain: u64,
    untagged: Option<Untagged>,
    tagged: Vec<Tagged>,
    json: serde_json::Value,
    flat: Option<Flat>,
    unit: BTreeSet<()>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u64),
    Text(String),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "kind", content = "it")]
enum Tagged {
    Number(u64),
    Other(Option<u64>),
}

#[derive(Clone, Serialize, Deserialize)]
struct Flat {
    own: u32,
    #[serde(flatten)]
    other: Other,
}

#[derive(Clone, Serialize, Deserialize)]
struct Other {
    number: u64,
    text: String,
}

// Goal: a type that cannot be traced is marked as such, and the fields next to it are traced.
#[test]
fn untraceable_types_are_named() {
    let lines = traced::<Odd>();
    let has = |line: &str| assert!(lines.contains(&line.to_owned()), "{line} is not in {lines:#?}");
    has("Odd.plain = u64");
    has("Odd.untagged = option<not_traced>, optional");
    has("Odd.json = not_traced");
    has("Odd.tagged = list<Tagged>");
    has("Tagged.kind = TaggedTag");
    has("TaggedTag::Other = nothing");
    has("Tagged.it = not_traced");
    has("type Flat = not_traced");
    has("Flat.own = u32");
    has("Odd.unit = list<nothing>");
}

/// Returns the lines of a section, given as text.
fn lines(text: &str) -> Lines {
    let text = format!("[a, version 1]\n{}", text.replace("; ", "\n"));
    let sections = file::read(&text.replace('\n', "\n1 ").replacen("1 [", "[", 1)).unwrap();
    sections["a"].current_lines()
}

fn program(version: u32, form: u32, text: &str) -> Program {
    let since = |command: &str| if command == "late" { 2 } else { 1 };
    Program { version, form, since, fields: &["c"], lines: lines(text) }
}

// Goal: for each change, the result is right: whether it is safe, and what makes it safe.
// Method: a locked version 1, and programs that differ from it in one thing each.
#[test]
fn each_change_is_judged() {
    const OLD: &str = "command add; command add.by = u32; command add.of = Item; body add = 1; \
        default add.of = \"A\"; state = Kv; Kv.a = u64; Kv.b = text, optional; Kv.i = Item; Item.n = u8; Kv.k = Kind; \
        Kind::Old = nothing; command pay; reply pay = Paid; Paid.cents = u64; \
        Paid.note = option<text>, optional; log = Entry; Entry.cents = u64";
    let cases = [
        (2, 2, "; log = text", "; log = Entry", Verdict::Unsafe, "never rewritten"),
        (
            2,
            1,
            "; Entry.fee = u8, optional",
            "",
            Verdict::Unsafe,
            "the stored items do not have it",
        ),
        (
            1,
            1,
            "; Entry.fee = option<u8>, optional",
            "",
            Verdict::Unsafe,
            "would store other items",
        ),
        (2, 1, "; Entry.fee = option<u8>, optional", "", Verdict::SafeIf, "skip_serializing_if"),
        (2, 1, "; reply pay = text", "; reply pay = Paid", Verdict::Unsafe, "another command"),
        (2, 1, "", "; Paid.note = option<text>, optional", Verdict::Unsafe, "misread"),
        (1, 1, "; Paid.fee = u8", "", Verdict::Unsafe, "misread"),
        (1, 1, "; Paid.fee = u8, optional", "", Verdict::SafeIf, "no value that they cannot read"),
        (1, 1, "; command late", "", Verdict::SafeIf, "`#[command(since = 2)]`"),
        (1, 1, "; command late", "", Verdict::SafeIf, "`#[replica(version = 2)]`"),
        (2, 1, "; command late", "", Verdict::Safe, "once the group uses version 2"),
        (2, 1, "; command soon", "", Verdict::SafeIf, "mark it `#[command(since = 2)]`"),
        (1, 1, "; command add.x = u8", "", Verdict::Unsafe, "`#[arg(default)]`"),
        (1, 1, "; command add.x = u8, optional", "", Verdict::Safe, "omit it"),
        (1, 1, "", "; command add.by = u32", Verdict::Unsafe, "add another command"),
        (1, 1, "; command add.by = u64", "; command add.by = u32", Verdict::SafeIf, "larger"),
        (1, 1, "; command add.by = text", "; command add.by = u32", Verdict::Unsafe, "the log has"),
        (1, 1, "; default add.of = \"B\"", "; default add.of = \"A\"", Verdict::Unsafe, "omit the"),
        (2, 1, "; body add = 2", "; body add = 1", Verdict::SafeIf, "`Cx` and `Cx<Self>`"),
        (1, 1, "; body add = 2", "; body add = 1", Verdict::SafeIf, "raise the version"),
        (
            2,
            1,
            "; body add = 2",
            "; body add = 1",
            Verdict::SafeIf,
            "`cx.version()` is less than 2",
        ),
        (1, 1, "; Kv.c = u8", "", Verdict::Unsafe, "`#[serde(default)]`"),
        (1, 1, "; Kv.c = u8, optional", "", Verdict::SafeIf, "raise the version"),
        (2, 1, "; Kv.c = u8, optional", "", Verdict::Safe, "keeps its default"),
        (1, 1, "", "; Kv.a = u64", Verdict::Unsafe, "`#[serde(rename = \"a\")]`"),
        (2, 2, "", "; Kv.a = u64", Verdict::SafeIf, "`upcast` converts"),
        (2, 2, "; Kv.a = text", "; Kv.a = u64", Verdict::SafeIf, "`upcast` converts"),
        (2, 2, "", "", Verdict::SafeIf, "cannot check this: test it with `#[simulate("),
        (2, 1, "; Kv.not_reset = u8, optional", "", Verdict::SafeIf, "lose its value"),
        (2, 1, "; Kv.a = text", "; Kv.a = u64", Verdict::Unsafe, "upcast = .."),
        (1, 1, "; Kv.b = text", "; Kv.b = text, optional", Verdict::Unsafe, "again"),
        (1, 1, "; Item.m = u8, optional", "", Verdict::SafeIf, "skip_serializing_if"),
        (2, 2, "; Item.n = text", "; Item.n = u8", Verdict::Unsafe, "add another command"),
        (1, 1, "; Kind::New = nothing", "", Verdict::SafeIf, "`cx.version()` is 2 or later"),
        (
            1,
            1,
            "; Kind::New = nothing",
            "; Kind::Old = nothing",
            Verdict::Unsafe,
            "rename = \"Old\"",
        ),
        (2, 1, "", "", Verdict::Safe, "once all members that store commands run this"),
    ];
    let locked = |version| {
        let mut section = file::Section::default();
        section.update(version, lines(OLD));
        section
    };
    for (version, form, new, gone, verdict, words) in cases {
        let text = OLD.replacen(gone, "", 1) + new;
        let changes = changes::find_changes(&locked(1), &program(version, form, &text));
        let found = changes
            .iter()
            .any(|change| change.verdict == verdict && change.to_string().contains(words));
        assert!(found, "{new} {gone} {version}: {changes:#?}");
        assert!(!gone.is_empty() || verdict == Verdict::Unsafe || changes[0].verdict >= verdict);
    }
    assert_eq!(changes::find_changes(&locked(1), &program(1, 1, OLD)), []);
    let lowered = changes::find_changes(&locked(3), &program(2, 1, OLD));
    assert_eq!(lowered[0].verdict, Verdict::Unsafe, "{lowered:?}");
    let renamed = OLD.replace("command add", "command plus").replace("body add", "body plus");
    let renamed = changes::find_changes(&locked(1), &program(1, 1, &renamed));
    assert!(renamed[0].to_string().contains("(to `plus`?)"), "{renamed:#?}");
}

// Goal: renaming a type is no change as long as it is encoded in the same way.
#[test]
fn types_may_be_renamed() {
    const OLD: &str =
        "state = Kv; Kv.a = list<Item>; Item::B = fields; Item::B.c = Item; Item::D = Kv";
    let renamed = OLD.replace("Item", "Entry").replace("Kv", "Item");
    assert_eq!(restore_type_names(lines(&OLD.replace("Kv", "Store")), &lines(OLD)), lines(OLD));
    assert_eq!(restore_type_names(lines(&OLD.replace("Item", "Entry")), &lines(OLD)), lines(OLD));
    assert_eq!(restore_type_names(lines(&renamed), &lines(OLD)), lines(OLD), "names that move on");
}

// Goal: the file records a state machine only on request, and keeps the history of its versions.
// Method: three versions of one state machine, next to another state machine.
#[test]
fn versions_are_kept() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("state.lock");
    let of = |version, text: &str| program(version, 1, text);
    let first = "command add; command add.by = u8; state = Kv; Kv.a = u64; Kv.b = text";
    let second = "command add; command add.by = u8; state = Kv; Kv.a = u64; Kv.c = u8, optional";
    let third = "command add; command add.by = u8; state = Kv; Kv.a = u64; Kv.b = u8, optional";

    let absent = compare("kv", of(1, first), &path, Update::Never).unwrap_err();
    assert!(absent.contains("`kv` is not in") && !path.exists(), "{absent}");
    compare("other", of(7, first), &path, Update::IfSafe).unwrap();
    compare("kv", of(1, first), &path, Update::IfSafe).unwrap();
    compare("kv", of(1, first), &path, Update::Never).unwrap();
    let before = std::fs::read_to_string(&path).unwrap();
    let changed = compare("kv", of(2, second), &path, Update::Never).unwrap_err();
    assert!(changed.contains("NOT SAFE  field `b` of `Kv` is gone"), "{changed}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), before, "it is written only on request");

    let refused = compare("kv", of(2, second), &path, Update::IfSafe).unwrap_err();
    assert!(refused.contains("UPDATE_STATE_LOCK=force"), "{refused}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), before, "an unsafe change is refused");

    compare("kv", of(2, second), &path, Update::Always).unwrap();
    compare("kv", of(2, second), &path, Update::Never).unwrap();
    let after = std::fs::read_to_string(&path).unwrap();
    for line in ["1..2  Kv.b = text", "2     Kv.c = u8, optional", "1     Kv.a = u64"] {
        assert!(after.lines().any(|other| other == line), "{line} is not in {after}");
    }
    let again = compare("kv", of(3, third), &path, Update::Never).unwrap_err();
    assert!(again.contains("before version 2, this name had the format `text`"), "{again}");
    compare("other", of(7, first), &path, Update::Never).unwrap();
    std::fs::write(&path, after + "nonsense\n").unwrap();
    let damaged = compare("kv", of(2, second), &path, Update::IfSafe).unwrap_err();
    assert!(damaged.contains("cannot be read: \"nonsense\""), "{damaged}");
}

// Goal: a state that denies unknown fields gets no new field.
#[test]
fn strict_state_gets_no_field() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Strict {
        count: u8,
    }

    assert!(!denies_unknown_fields::<consensus_core::sim::Store>());
    assert!(denies_unknown_fields::<Of<Strict, u8>>());
    let worst_verdict = |old: &str, new: &str| {
        let mut locked = file::Section::default();
        locked.update(1, lines(&format!("state = Kv; Kv.a = u8{old}")));
        let next = program(1, 1, &format!("state = Kv; Kv.a = u8{new}"));
        changes::find_changes(&locked, &next).first().map(|change| change.verdict)
    };
    let strict = "; option deny_unknown_fields";
    let field = "; Kv.c = u8, optional";
    assert_eq!(worst_verdict(strict, field), Some(Verdict::Unsafe));
    assert_eq!(worst_verdict("", &format!("{strict}{field}")), Some(Verdict::Unsafe));
    assert_eq!(worst_verdict(strict, ""), Some(Verdict::Safe));
    assert_eq!(worst_verdict("", strict), None, "an earlier file stays valid");
}

// Goal: a type keeps its locked name wherever it is used, so that an unchanged release has no change.
#[test]
fn types_keep_their_names_in_each_place() {
    for place in ["state", "events", "log", "reply pay", "command pay.item"] {
        let locked = lines(&format!("{place} = Item; Item.cents = u64"));
        let renamed = lines(&format!("{place} = Entry; Entry.cents = u64"));
        assert_eq!(restore_type_names(locked.clone(), &locked), locked);
        assert_eq!(restore_type_names(renamed, &locked), locked);
    }
}
