//! The differences between two releases, whether each is safe, and what makes it safe.

use std::fmt;

use super::{
    file::Section,
    shape::{Key, Lines, OPTIONAL, escape, find_reachable_types, index_version},
    workflow,
};

/// The option of a state with serde's attribute of this name.
pub(super) const DENIES_UNKNOWN_FIELDS: &str = "deny_unknown_fields";

/// The program that is compared with the file.
#[derive(Clone)]
pub(super) struct Program {
    pub(super) version: u32,
    /// The version since which the state is encoded as it is now.
    pub(super) form: u32,
    /// Returns the version from which on a command is accepted.
    pub(super) since: fn(&str) -> u32,
    /// The fields of the state that replicas know by name, and so can reset during an update.
    pub(super) fields: &'static [&'static str],
    pub(super) lines: Lines,
}

/// Something that has changed.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Change {
    pub(super) verdict: Verdict,
    /// Whether a node refuses to serve with this change.
    pub(super) stops_node: bool,
    what: String,
    /// Why it is safe, or what makes it safe.
    why: String,
}

/// Whether a change is safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    /// Data or replicas are lost.
    Unsafe,
    /// The change is safe under a condition, which this comparison cannot always check.
    SafeIf,
    /// Nothing has to be done.
    Safe,
}

use Verdict::{Safe, SafeIf, Unsafe};
use consensus_core::sorted::{self, SortedSet};

impl Change {
    pub(super) fn safe(what: String, why: String) -> Self {
        Self { verdict: Safe, stops_node: false, what, why }
    }

    /// Returns a change with which no node serves.
    pub(super) fn refused(what: String, why: String) -> Self {
        Self { verdict: Unsafe, stops_node: true, what, why }
    }

    /// Names the table of a keyspace whose type has changed, if there is one.
    pub(super) fn in_table(self, table: Option<&str>) -> Self {
        let Some(table) = table else { return self };
        Self { what: format!("in table `{table}`: {}", self.what), ..self }
    }

    pub(super) fn in_one_line(&self) -> String {
        format!("{}: {}", self.what, self.why)
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.verdict {
            Unsafe => "NOT SAFE",
            SafeIf => "safe if",
            Safe => "safe",
        };
        write!(f, "{verdict:<8}  {}\n          {}", self.what, self.why)
    }
}

/// Returns all changes, unsafe ones first.
pub(super) fn find_changes(locked: &Section, program: &Program) -> Vec<Change> {
    let comparison = Comparison::new(locked, program);
    let mut changes: Vec<Change> = comparison.check_version().into_iter().collect();
    changes.extend(comparison.check_upcast());
    let keys: SortedSet<&Key> = comparison.former.keys().chain(program.lines.keys()).collect();
    for key in keys {
        let old = comparison.former.get(key);
        let new = program.lines.get(key);
        // An earlier lock file lacks these lines although the program has not changed.
        let is_strictness = matches!(key, Key::Option(name) if name == DENIES_UNKNOWN_FIELDS);
        let is_newly_recorded = old.is_none() && (is_strictness || matches!(key, Key::Reply(_)));
        if old == new || is_newly_recorded || comparison.is_part_of_larger_change(key) {
            continue;
        }
        let (verdict, why) = comparison.judge(key, old.map(|old| &**old), new.map(|new| &**new));
        let stops_node = match (key, old, new) {
            // No node runs the commands that another build has answered.
            (Key::Command(_), _, None) => !comparison.is_raised(),
            (Key::Field(of, _), None, _) if comparison.in_state.contains(outer_type(of)) => {
                verdict == Unsafe || !comparison.is_raised()
            }
            _ => verdict == Unsafe,
        };
        let why = match comparison.suggest_raise().filter(|_| stops_node && verdict != Unsafe) {
            Some(raise) if !why.contains(&raise) => format!("{raise}, and {why}"),
            Some(_) | None => why,
        };
        let what = match (old, new) {
            (None, _) => format!("new {}", DisplayKey(key)),
            (_, None) => format!("{} is gone", DisplayKey(key)),
            (Some(_), Some(_)) if matches!(key, Key::Body(_) | Key::Index(_)) => {
                format!("{} is changed", DisplayKey(key))
            }
            (Some(old), Some(new)) => format!("{} was `{old}` and is `{new}`", DisplayKey(key)),
        };
        changes.push(Change { verdict, stops_node, what, why });
    }
    sorted::sort(&mut changes);
    changes
}

/// Displays what a line is about, in words.
struct DisplayKey<'a>(&'a Key);

impl fmt::Display for DisplayKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Key::Command(name) => write!(f, "command `{name}`"),
            Key::Argument(command, name) => write!(f, "argument `{name}` of `{command}`"),
            Key::Default(command, name) => write!(f, "default of `{name}` of `{command}`"),
            Key::Body(name) => write!(f, "body of `{name}`"),
            Key::Reply(name) => write!(f, "reply of `{name}`"),
            Key::Index(name) => write!(f, "index `{name}`"),
            Key::State => f.write_str("state"),
            Key::Events => f.write_str("type of events"),
            Key::Log => f.write_str("type of the log"),
            Key::Option(name) => write!(f, "option `{name}`"),
            Key::Type(name) => write!(f, "type `{name}`"),
            Key::Variant(of, name) => write!(f, "variant `{name}` of `{of}`"),
            Key::Field(of, name) => write!(f, "field `{name}` of `{of}`"),
        }
    }
}

struct Comparison<'a> {
    locked: &'a Section,
    former: Lines,
    program: &'a Program,
    /// The version that introduces the changes: the program's version if it was raised, else the
    /// next one.
    next_version: u32,
    in_state: SortedSet<String>,
    in_commands: SortedSet<String>,
    in_replies: SortedSet<String>,
    in_log: SortedSet<String>,
}

impl<'a> Comparison<'a> {
    fn new(locked: &'a Section, program: &'a Program) -> Self {
        let former = locked.current_lines();
        let both = |is_root: fn(&Key) -> bool| {
            let mut reached_now = find_reachable_types(&program.lines, is_root);
            reached_now.extend(find_reachable_types(&former, is_root));
            reached_now
        };
        let in_state = both(|key| *key == Key::State);
        let in_commands = both(|key| matches!(key, Key::Argument(..) | Key::Events | Key::Log));
        let in_log = both(|key| *key == Key::Log);
        let in_replies = find_reachable_types(&former, |key| matches!(key, Key::Reply(_)));
        let next_version =
            if program.version > locked.version { program.version } else { locked.version + 1 };
        Self { locked, former, program, next_version, in_state, in_commands, in_replies, in_log }
    }

    fn is_raised(&self) -> bool {
        self.program.version > self.locked.version
    }

    fn check_version(&self) -> Option<Change> {
        let old = self.locked.version;
        let new = self.program.version;
        let (verdict, why) = match new.cmp(&old) {
            std::cmp::Ordering::Equal => return None,
            std::cmp::Ordering::Greater => {
                let why = "a group uses it once all members that store commands run this release";
                (Safe, why.to_owned())
            }
            std::cmp::Ordering::Less => {
                let why = format!(
                    "replicas of a group that uses version {old} would stop: set the version to \
                     {old} or higher"
                );
                (Unsafe, why)
            }
        };
        Some(Change {
            verdict,
            stops_node: verdict == Unsafe,
            what: format!("the version was {old} and is {new}"),
            why,
        })
    }

    fn check_upcast(&self) -> Option<Change> {
        let why = "converting a state and then applying a command gives the same state as applying \
             the command in the old release and then converting; otherwise replicas diverge. The \
             lock file cannot check this: test it with `#[simulate(service = OLD, update_to = \
             NEW)]`, as in docs/releases.md#the-rule-for-conversions";
        self.is_upcast().then(|| Change {
            verdict: SafeIf,
            stops_node: false,
            what: format!("new `upcast` to version {}", self.program.form),
            why: why.to_owned(),
        })
    }

    /// Tells whether a difference needs no message of its own, because the whole command or type is
    /// new or removed.
    fn is_part_of_larger_change(&self, key: &Key) -> bool {
        let lines = [&self.former, &self.program.lines];
        match key {
            Key::Argument(command, _) | Key::Body(command) | Key::Reply(command) => {
                let command = Key::Command(command.clone());
                !lines.iter().all(|lines| lines.contains_key(&command))
            }
            Key::Default(..) => !lines.iter().all(|lines| lines.contains_key(key)),
            Key::Type(of) | Key::Variant(of, _) | Key::Field(of, _) => {
                let is_of = |key: &Key| key.label() == Some(of);
                !lines.iter().all(|lines| lines.keys().any(is_of))
            }
            Key::Events
            | Key::Log
            | Key::Option(_)
            | Key::Command(_)
            | Key::Index(_)
            | Key::State => false,
        }
    }

    /// Returns the advice to raise the version, unless it was raised.
    fn suggest_raise(&self) -> Option<String> {
        (!self.is_raised())
            .then(|| format!("raise the version, `#[replica(version = {})]`", self.next_version))
    }

    /// Judges a line that differs, for all the uses of its type.
    fn judge(&self, key: &Key, old: Option<&str>, new: Option<&str>) -> (Verdict, String) {
        if self.program.lines.contains_key(&Key::Option(workflow::MARK.to_owned())) {
            return workflow::judge(key, old, new);
        }
        let as_stored = match (old, new) {
            (Some(old), Some(new)) => self.judge_changed(key, old, new),
            (Some(old), None) => self.judge_removed(key, old),
            (None, new) => self.judge_added(key, new.unwrap_or_default()),
        };
        let Some(of) = key.label().map(outer_type).filter(|of| self.in_replies.contains(*of))
        else {
            return as_stored;
        };
        let as_reply = judge_reply(key, old, new);
        let is_stored = self.in_state.contains(of) || self.in_commands.contains(of);
        let is_worse = as_reply.0 == Unsafe && as_stored.0 != Unsafe;
        if is_worse || !is_stored { as_reply } else { as_stored }
    }

    fn judge_added(&self, key: &Key, new: &str) -> (Verdict, String) {
        let former_lines = self.locked.former_lines.iter();
        let mut gone = former_lines.filter(|((gone, ..), text)| gone == key && *text != new);
        if let (Some(((_, _, until), text)), false) = (gone.next(), matches!(key, Key::Command(_)))
        {
            let why = format!(
                "before version {until}, this name had the format `{text}`: choose another name"
            );
            return (Unsafe, why);
        }
        match key {
            Key::Command(name) => self.judge_added_command(name),
            Key::Index(_) => judge_index_version(),
            Key::Events => (
                SafeIf,
                format!(
                    "commands emit them only where `cx.version()` is {} or later",
                    self.next_version
                ),
            ),
            Key::Log => self.judge_added_log(),
            Key::Option(_) => judge_option(),
            Key::Argument(..) if new.ends_with(OPTIONAL) => (
                Safe,
                "commands omit it while it has its default; a call with another value is refused \
                 until all members that store commands know it. Never change its default"
                    .to_owned(),
            ),
            Key::Argument(..) => (
                Unsafe,
                "the log has commands without it, and a replica would stop at them: mark it \
                 `#[arg(default)]`"
                    .to_owned(),
            ),
            Key::Field(of, _) | Key::Variant(of, _) if self.in_log.contains(outer_type(of)) => {
                self.judge_added_to_log(key, new)
            }
            Key::Field(of, name) => self.judge_added_field(of, name, new),
            Key::Variant(of, _) => {
                let next = self.next_version;
                let state = format!("it is used only where `cx.version()` is {next} or later");
                let command = "it is sent only after all nodes run the new release: a replica \
                     stops at a command that it cannot read";
                (SafeIf, self.choose_by_use(of, &state, command))
            }
            Key::Default(..) | Key::Body(_) | Key::Reply(_) => {
                (Safe, "the lock file will record it".to_owned())
            }
            Key::State | Key::Type(_) => self.judge_type(key),
        }
    }

    fn judge_added_log(&self) -> (Verdict, String) {
        let guard =
            format!("commands append only where `cx.version()` is {} or later", self.next_version);
        self.suggest_raise().map_or_else(
            || (SafeIf, guard.clone()),
            |raise| (Unsafe, format!("{raise}, and let {guard}")),
        )
    }

    /// Judges a new field or variant. Items are never rewritten, so all releases must encode them alike.
    fn judge_added_to_log(&self, key: &Key, new: &str) -> (Verdict, String) {
        let omitted =
            "an `Option` with `#[serde(default, skip_serializing_if = \"Option::is_none\")]`";
        let guard =
            format!("it is used only where `cx.version()` is {} or later", self.next_version);
        let is_field = matches!(key, Key::Field(..));
        match self.suggest_raise() {
            _ if is_field && !(new.starts_with("option<") && new.ends_with(OPTIONAL)) => {
                (Unsafe, format!("the stored items do not have it: make it {omitted}"))
            }
            Some(raise) => {
                (Unsafe, format!("replicas of two releases would store other items: {raise}"))
            }
            None if is_field => (SafeIf, format!("it is {omitted}, and {guard}")),
            None => (SafeIf, guard),
        }
    }

    fn judge_added_command(&self, name: &str) -> (Verdict, String) {
        let since = (self.program.since)(name);
        if since > self.locked.version && self.is_raised() {
            return (Safe, format!("it is accepted once the group uses version {since}"));
        }
        let mark = format!("mark it `#[command(since = {})]`", self.next_version);
        let all: Vec<String> = self.suggest_raise().into_iter().chain([mark]).collect();
        let why = "members that run an earlier release do not know it";
        (SafeIf, format!("{why}: {}", all.join(", and ")))
    }

    fn judge_added_field(&self, of: &str, name: &str, new: &str) -> (Verdict, String) {
        let next = self.next_version;
        if self.is_converted(of) {
            return judge_converted();
        }
        if !new.ends_with(OPTIONAL) {
            let upcast = if self.in_commands.contains(of) {
                String::new()
            } else {
                format!(", or read earlier states with `#[replica(version = {next}, upcast = ..)]`")
            };
            let why = format!("stored data does not have it: mark it `#[serde(default)]`{upcast}");
            return (Unsafe, why);
        }
        let is_state = self.program.lines.get(&Key::State).is_some_and(|state| state == of);
        // Earlier lock files lack this line, so the present program counts too.
        let strict = Key::Option(DENIES_UNKNOWN_FIELDS.to_owned());
        let is_strict =
            self.former.contains_key(&strict) || self.program.lines.contains_key(&strict);
        if is_state && is_strict {
            let why = "nodes of an earlier release could not read the snapshots of this one: \
                 remove `#[serde(deny_unknown_fields)]` from the state, and deploy that first";
            return (Unsafe, why.to_owned());
        }
        let is_reset = self.program.fields.iter().any(|field| escape(field) == name);
        if is_state && is_reset && !self.in_commands.contains(of) {
            let keeps = format!("it keeps its default until the group uses version {next}");
            return match self.suggest_raise() {
                Some(raise) => (SafeIf, format!("{raise}: {keeps}")),
                None => (Safe, keeps),
            };
        }
        let state = format!(
            "it has its default where `cx.version()` is less than {next}: replicas of an earlier \
             release lose its value"
        );
        let command = "commands omit it while it has its default, `#[serde(default, \
             skip_serializing_if = \"consensus_actors::is_default\")]`, and it has another value \
             only after all nodes run the new release: a replica stops at a command that it cannot \
             read";
        (SafeIf, self.choose_by_use(of, &state, command))
    }

    fn judge_removed(&self, key: &Key, old: &str) -> (Verdict, String) {
        let why = match key {
            Key::Command(name) => {
                let renamed = self.find_new_name(name).map(|new| format!(" (to `{new}`?)"));
                format!(
                    "the log may contain it, and a replica stops at an unknown command: keep the \
                     method; if you renamed it{}, mark the new one `#[command(name = \"{name}\")]`",
                    renamed.unwrap_or_default()
                )
            }
            Key::Argument(command, _) => format!(
                "the log has commands with it, and a replica would stop at them: keep it, or leave \
                 `{command}` unchanged and add another command"
            ),
            Key::Field(of, _) if self.is_converted(of) => {
                return judge_converted();
            }
            Key::Field(of, name) => {
                let next = self.next_version;
                let renamed = format!("`#[serde(rename = \"{name}\")]`");
                let needed = if old.ends_with(OPTIONAL) { "" } else { ", which require it" };
                let state = format!(
                    "its data is lost, also on nodes of an earlier release{needed}: keep it; if \
                     you renamed it, add {renamed}; `#[replica(version = {next}, upcast = ..)]` \
                     moves its data to other fields"
                );
                let command = format!(
                    "the log has commands with it, and a replica would stop at them: keep it; if \
                     you renamed it, add {renamed}"
                );
                self.choose_by_use(of, &state, &command)
            }
            Key::Variant(of, _) if self.is_converted(of) => {
                return judge_converted();
            }
            Key::Variant(_, name) => format!(
                "stored data may contain it: keep it; if you renamed it, add \
                 `#[serde(rename = \"{name}\")]`"
            ),
            Key::Default(..) | Key::Body(_) | Key::Reply(_) => {
                return (Safe, "the lock file will no longer record it".to_owned());
            }
            Key::Events => EVENTS_ARE_STORED.to_owned(),
            Key::Log => ITEMS_ARE_STORED.to_owned(),
            Key::Index(_) => return judge_index_version(),
            Key::Option(_) => return judge_option(),
            Key::State | Key::Type(_) => return self.judge_type(key),
        };
        (Unsafe, why)
    }

    fn judge_changed(&self, key: &Key, old: &str, new: &str) -> (Verdict, String) {
        match key {
            Key::Command(_) => (Safe, String::new()),
            Key::Index(_) => judge_changed_index(old, new),
            Key::Reply(_) => judge_reply(key, Some(old), Some(new)),
            Key::Events => (Unsafe, EVENTS_ARE_STORED.to_owned()),
            Key::Log => (Unsafe, ITEMS_ARE_STORED.to_owned()),
            Key::Option(_) => judge_option(),
            Key::Body(name) => {
                let next = self.next_version;
                let keep = format!(
                    "it does the same as before where `cx.version()` is less than {next}, so that \
                     all replicas change at the same log entry. If it uses `rng()`, a change \
                     between `Cx` and `Cx<Self>` gives other numbers, and needs a new command"
                );
                match self.suggest_raise() {
                    None => (SafeIf, keep),
                    Some(raise) => (
                        SafeIf,
                        format!(
                            "`{name}` does the same as before; if not, {raise}, and make sure that \
                             {keep}"
                        ),
                    ),
                }
            }
            Key::Default(..) => (
                Unsafe,
                "commands in the log omit the argument where it had its old default: do not change \
                 the default"
                    .to_owned(),
            ),
            Key::Argument(..) | Key::Field(..) => self.judge_format(key, old, new),
            Key::Variant(..) | Key::State | Key::Type(_) => self.judge_type(key),
        }
    }

    /// Judges an argument or a field that still exists but has another format.
    fn judge_format(&self, key: &Key, old: &str, new: &str) -> (Verdict, String) {
        let plain_old = old.strip_suffix(OPTIONAL).unwrap_or(old);
        let plain_new = new.strip_suffix(OPTIONAL).unwrap_or(new);
        let is_argument = matches!(key, Key::Argument(..));
        if plain_old != plain_new {
            return if is_wider(plain_old, plain_new) {
                (
                    SafeIf,
                    "larger numbers than before are used only after all nodes run the new release"
                        .to_owned(),
                )
            } else {
                self.judge_type(key)
            };
        }
        match (new.ends_with(OPTIONAL), is_argument) {
            (false, _) => {
                let mark = if is_argument { "#[arg(default)]" } else { "#[serde(default)]" };
                (Unsafe, format!("stored data may not have it: mark it `{mark}` again"))
            }
            (true, true) => (
                Unsafe,
                "commands omit it while it has its default, and replicas of an earlier release \
                 stop at a command without it: undo this change, or update all nodes at once"
                    .to_owned(),
            ),
            (true, false) => (Safe, "stored data has it".to_owned()),
        }
    }

    /// Judges a type that is encoded in another way than before.
    fn judge_type(&self, key: &Key) -> (Verdict, String) {
        let next = self.next_version;
        let of = key.label();
        if *key == Key::State && self.is_upcast() || of.is_some_and(|of| self.is_converted(of)) {
            return judge_converted();
        }
        let state = format!(
            "stored data cannot be read: leave it unchanged and add another, or read earlier \
             states with `#[replica(version = {next}, upcast = ..)]`"
        );
        let command = "the log has it in the old format, and a replica stops at a command that it \
             cannot read: leave it unchanged, and add another command";
        let why = match of {
            Some(of) => self.choose_by_use(of, &state, command),
            None if *key == Key::State => state,
            None => command.to_owned(),
        };
        (Unsafe, why)
    }

    /// Tells whether states of the locked version are read as another type and then converted.
    fn is_upcast(&self) -> bool {
        self.program.form > self.locked.version
    }

    /// Tells whether all stored values of a type are converted in this way. Values in commands are
    /// not.
    fn is_converted(&self, of: &str) -> bool {
        self.is_upcast() && !self.in_commands.contains(outer_type(of))
    }

    /// Returns the text for a type that is part of the state, of commands, or of both.
    fn choose_by_use(&self, of: &str, state: &str, command: &str) -> String {
        let is_in = |types: &SortedSet<String>| types.contains(outer_type(of));
        match (is_in(&self.in_state) && !self.is_upcast(), is_in(&self.in_commands)) {
            (true, true) => format!("{state}; and in commands, {command}"),
            (false, true) => command.to_owned(),
            (_, false) => state.to_owned(),
        }
    }

    /// Returns the new command with the same arguments as a removed one, if there is exactly one.
    fn find_new_name(&self, gone: &str) -> Option<&str> {
        let arguments = |lines: &Lines, of: &str| -> Vec<(String, String)> {
            let arguments = lines.iter().filter_map(|(key, text)| match key {
                Key::Argument(command, name) if command == of => Some((name.clone(), text.clone())),
                _ => None,
            });
            arguments.collect()
        };
        let wanted = arguments(&self.former, gone);
        let commands = self.program.lines.keys().filter_map(|key| match key {
            Key::Command(name) if !self.former.contains_key(key) => Some(name.as_str()),
            _ => None,
        });
        let mut alike = commands.filter(|name| arguments(&self.program.lines, name) == wanted);
        let first = alike.next()?;
        let is_unique = alike.next().is_none();
        is_unique.then_some(first)
    }
}

/// Judges a change of a command's reply, or of a type in one.
fn judge_reply(key: &Key, old: Option<&str>, new: Option<&str>) -> (Verdict, String) {
    let plain = |text: &'_ str| text.strip_suffix(OPTIONAL).unwrap_or(text).to_owned();
    let is_readable = match (old, new) {
        (None, Some(new)) => matches!(key, Key::Variant(..)) || new.ends_with(OPTIONAL),
        (Some(old), Some(new)) => plain(old) == plain(new) || is_wider(&plain(old), &plain(new)),
        (_, None) => false,
    };
    if is_readable {
        let why = "callers with an earlier release get no value that they cannot read";
        return (SafeIf, why.to_owned());
    }
    let why = "replies are kept for retries, and pass between releases, so they would be misread: \
        add `#[serde(rename)]` or `#[serde(default)]`, or leave the reply unchanged and add \
        another command";
    (Unsafe, why.to_owned())
}

const ITEMS_ARE_STORED: &str = "items are never rewritten: keep their type, and add variants to it";

const EVENTS_ARE_STORED: &str =
    "subscribers must read the retained events: keep their type, and add variants to it";

/// Judges an index that only one of two releases has in this version.
fn judge_index_version() -> (Verdict, String) {
    let why = "each node builds its indexes when it starts; while two releases run, a lookup in \
        this one may be refused";
    (Safe, why.to_owned())
}

fn judge_changed_index(old: &str, new: &str) -> (Verdict, String) {
    if index_version(new) > index_version(old) {
        return judge_index_version();
    }
    let why = format!(
        "it returns the same values as before, in the same order; if not, write \
         `#[index(version = {})]`, so that no lookup mixes the answers of two releases",
        index_version(old).unwrap_or(1).saturating_add(1)
    );
    (SafeIf, why)
}

fn judge_converted() -> (Verdict, String) {
    (SafeIf, "the new `upcast` converts the old states, and passes its test".to_owned())
}

fn judge_option() -> (Verdict, String) {
    (Safe, "it takes effect on each node that runs this release".to_owned())
}

/// Returns the type of a name such as `Type::Variant`.
fn outer_type(of: &str) -> &str {
    of.split("::").next().unwrap_or(of)
}

/// Tells whether two types differ only in numbers that `new` has more room for, as in `[u32]` and
/// `[u64]`.
pub(super) fn is_wider(old: &str, new: &str) -> bool {
    let is_mark = |character: char| !character.is_alphanumeric() && character != '_';
    // A collection of `u8` may be stored as bytes.
    let is_collection = old.contains(is_mark);
    let fits = |(old, new): (&str, &str)| {
        old == new || (is_wider_number(old, new) && !(is_collection && old == "u8"))
    };
    old.matches(is_mark).eq(new.matches(is_mark))
        && old.split(is_mark).zip(new.split(is_mark)).all(fits)
}

fn is_wider_number(old: &str, new: &str) -> bool {
    let bits = |kind: &str, sign: char| kind.strip_prefix(sign)?.parse::<u32>().ok();
    match (bits(old, 'u'), bits(new, 'u'), bits(old, 'i'), bits(new, 'i')) {
        (Some(old), Some(new), _, _) | (_, _, Some(old), Some(new)) => old < new,
        (Some(old), _, _, Some(new)) => old < new,
        _ => false,
    }
}
