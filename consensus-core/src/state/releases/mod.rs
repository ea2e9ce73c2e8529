//! The releases that the members of a group run, and the features that the group can use.
//!
//! Each node reports what its program knows of a group: its versions, its commands and their
//! arguments. The leader [raises](GroupCommand::Raise) the group's versions when all members know
//! later ones. If a member that stores commands does not know a command, the node that takes the
//! call refuses it.
//!
//! # How it works
//!
//! The members of a group may run two releases of a program, and of this framework. The
//! handshake refuses a node whose framework is older than [`Versions::FLOOR`].
//!
//! A replica stops at an entry that its program cannot read (`state/stopped.rs`). Its state does
//! not change any more, and later entries are kept within the limit of the backlog. The server hands
//! over leadership and sends reads to the leader. It reports the missing feature in the log, in
//! `status` and in `/readyz`. The replica continues after a restart with a program that can read
//! the entry. A snapshot with an unreadable state stops it in the same way. The leader decodes each
//! command before it proposes it, so an invalid request stops no replica.
//!
//! Each replica sends the others its program's version, commands and fields
//! (`server/releases.rs`). The node that takes a call refuses a command that some member does not
//! know. When all members that store commands have announced a later version, the leader raises the
//! group to it by a log entry. From that entry on `cx.version()` returns the new version on every
//! replica, commands with a later `since` are accepted, and new fields change.
//!
//! Commands of the framework itself (`replica/group_command.rs`) are in the log like those of
//! users, in a session or under a key. Their first byte is one that MessagePack never uses. One of
//! them skips an entry that no release can read. Only a leader that has stopped at that entry
//! accepts it. Replicas look for this command after the unreadable entry before they apply that
//! entry. A replica that has already applied it discards its state, and installs a snapshot of
//! another replica.

pub(crate) mod absent;
mod duties;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use serde::de::IgnoredAny;

pub(crate) use self::duties::members_with_commands;
pub use self::duties::{Duty, NotAdmitted};
use crate::{
    base::{
        codec::{Decode, DecodeError, Encode, put_bytes, put_u32, take_bool, take_bytes, take_u32},
        msgpack::read_value,
        sorted::SortedMap,
    },
    contract::{log::Index, membership::voters::NodeId},
    state::{
        build::Build,
        containment::{Hold, Place},
        replica::{GroupCommand, KEY_LIFETIME, Program, StateType, Versions},
        request::without_key,
        state_machine::{StateMachine, operation_name},
    },
};

/// The maximum number of commands, of arguments of a command, and of fields in a release.
const NAMES_MAX: usize = 1 << 16;

/// A key lifetime other than the default is sent as a command of this name, with the milliseconds as
/// its argument. Earlier releases ignore a command that they lack, but would refuse a new field.
const KEY_LIFETIME_NAME: &str = "#key lifetime";

/// The same for the node's build and schema, and for the notices that it shuts down or is behind.
const BUILD_NAME: &str = "#build";
const SCHEMA_NAME: &str = "#schema";
const LEAVING_NAME: &str = "#leaving";
const BEHIND_NAME: &str = "#behind";

/// The same for the replica's hold, and for the hold of a peer that it has passed.
const HOLD_NAME: &str = "#hold";
const PASSED_NAME: &str = "#passed";

/// The versions, commands and fields that a node's program knows for a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    versions: Versions,
    /// The arguments of each command. The regions of a family share them.
    commands: Arc<BTreeMap<String, BTreeSet<String>>>,
    fields: Arc<[String]>,
    /// Whether the node's replica has stopped at an entry or a snapshot that its program cannot
    /// read.
    is_stopped: bool,
    /// The node's setting for the lifetime of idempotency keys.
    key_lifetime: Duration,
    pub(crate) build: Option<Build>,
    /// Builds for several platforms differ, but have one schema.
    pub(crate) schema_hash: Option<u64>,
    /// Whether the node shuts down. It may return with another build.
    pub(crate) is_leaving: bool,
    /// In a group without a leader: whether the node has not caught up, or takes no commands.
    pub(crate) is_behind: bool,
    /// The hold at which the replica has stopped.
    pub(crate) hold: Option<Hold>,
    /// The last entry at which a peer holds, and which this replica has applied in full.
    pub(crate) passed: Option<Index>,
}

impl Release {
    /// Returns the release of this program for `S`.
    pub fn of<S: StateMachine>(program: Program) -> Self {
        Self::of_type(StateType::of::<S>(), program)
    }

    /// Returns the same as [`Self::of`], for any type.
    pub fn of_type(state: &StateType, program: Program) -> Self {
        let known = state.interface.commands.iter().filter(|command| program.knows(command.name));
        let commands = known.map(|command| {
            let arguments = command.arguments.iter().map(|argument| argument.name.to_owned());
            (command.name.to_owned(), arguments.collect())
        });
        Self {
            versions: Versions::known(program.version()),
            commands: Arc::new(commands.collect()),
            fields: fields(state, program).into(),
            is_stopped: false,
            key_lifetime: KEY_LIFETIME,
            build: None,
            schema_hash: None,
            is_leaving: false,
            is_behind: false,
            hold: None,
            passed: None,
        }
    }

    /// Returns the release with an earlier version of the framework, for a simulated node.
    #[must_use]
    pub fn with_framework(mut self, framework: u32) -> Self {
        self.versions.framework = framework;
        self
    }

    /// Removes the arguments `lacks` of a command, which the node's program does not know.
    #[must_use]
    pub fn without_arguments(mut self, command: &str, lacks: &[&str]) -> Self {
        if let Some(arguments) = Arc::make_mut(&mut self.commands).get_mut(command) {
            arguments.retain(|argument| !lacks.contains(&&**argument));
        }
        self
    }

    /// Sets whether the node's replica has stopped.
    #[must_use]
    pub fn stopped(mut self, is_stopped: bool) -> Self {
        self.is_stopped = is_stopped;
        self
    }

    /// Sets the node's setting for the lifetime of idempotency keys.
    #[must_use]
    pub fn with_key_lifetime(self, key_lifetime: Duration) -> Self {
        Self { key_lifetime, ..self }
    }

    /// Sets the node's build, and the schema of its state.
    #[must_use]
    pub fn with_build(self, build: Option<Build>, state: &StateType) -> Self {
        let description = state.description.filter(|_| build.is_some());
        Self { build, schema_hash: description.map(|program| program.schema_hash()), ..self }
    }

    /// Returns whether both have the same code for commands. One executable may have two versions.
    pub(crate) fn runs_commands_like(&self, other: &Self) -> bool {
        self.build == other.build && self.versions.program == other.versions.program
    }

    /// Returns whether both come from one program with the same settings, whatever its nodes do.
    pub fn is_same_program(&self, other: &Self) -> bool {
        let Self { is_stopped, is_leaving, is_behind, hold, passed, .. } = *other;
        *other == Self { is_stopped, is_leaving, is_behind, hold, passed, ..self.clone() }
    }

    /// Returns the versions.
    pub fn versions(&self) -> Versions {
        self.versions
    }

    /// Returns whether the node's replica has stopped.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Returns the hold at which the node's replica has stopped, if it has.
    #[doc(hidden)]
    pub fn hold(&self) -> Option<Hold> {
        self.hold
    }
}

/// The releases of a group's members, as far as one node knows them.
#[derive(Clone, Debug)]
pub struct Releases {
    own: Release,
    others: SortedMap<NodeId, Release>,
    /// The highest program version to which the group may be raised.
    limit: u32,
    /// The commands of this node that some other node does not know, or knows with fewer arguments.
    disputed: BTreeSet<String>,
    /// How many members may lie about their releases.
    faulty_max: usize,
    absence: Option<absent::Absence>,
    /// Whether members that have reported nothing are taken to know this node's framework.
    pub(crate) assumes_own_framework: bool,
}

/// A command is refused because a member does not know it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{node} runs a release that does not know {what}; it is accepted once all members that store \
     commands run a release that does"
)]
pub struct UnknownToMember {
    /// The member.
    pub node: NodeId,
    /// The command, or an argument of it.
    pub what: String,
}

impl Releases {
    /// Starts with the release of this node's own program. The group is raised to program version
    /// `limit` at most.
    pub fn new(own: Release, limit: u32) -> Self {
        Self {
            own,
            others: SortedMap::new(),
            limit,
            disputed: BTreeSet::new(),
            faulty_max: 0,
            absence: None,
            assumes_own_framework: false,
        }
    }

    /// Tolerates members that lie. So many of them can delay a later version of the program, but
    /// cannot make this node refuse a command or reset a field.
    #[must_use]
    pub(crate) fn tolerating(self, faulty_max: usize) -> Self {
        Self { faulty_max, ..self }
    }

    /// Returns the release that this node reports to the others.
    pub fn own(&self) -> &Release {
        &self.own
    }

    /// Sets whether this node's replica has stopped. Returns whether that has changed.
    pub fn set_stopped(&mut self, is_stopped: bool) -> bool {
        std::mem::replace(&mut self.own.is_stopped, is_stopped) != is_stopped
    }

    /// Sets where this node's replica holds. Returns whether that has changed.
    pub(crate) fn set_hold(&mut self, hold: Option<Hold>) -> bool {
        std::mem::replace(&mut self.own.hold, hold) != hold
    }

    /// Sets which hold of a peer this node's replica has passed. Returns whether that has changed.
    pub(crate) fn set_passed(&mut self, passed: Option<Index>) -> bool {
        std::mem::replace(&mut self.own.passed, passed) != passed
    }

    pub(crate) fn holds_of_peers(&self) -> impl Iterator<Item = Hold> {
        self.others.values().filter_map(Release::hold)
    }

    pub(crate) fn set_leaving(&mut self) {
        self.own.is_leaving = true;
    }

    /// Notes whether this node is behind. Returns whether its peers were told otherwise.
    pub(crate) fn set_behind(&mut self, is_behind: bool) -> bool {
        std::mem::replace(&mut self.own.is_behind, is_behind) != is_behind
    }

    /// Returns the release of another node, if known.
    pub fn of(&self, node: NodeId) -> Option<&Release> {
        self.others.get(&node)
    }

    /// Notes the release of another node.
    pub fn hear(&mut self, node: NodeId, release: Release) {
        let is_agreed = self.disputed.is_empty() && release.commands == self.own.commands;
        self.others.insert(node, release);
        if is_agreed {
            return;
        }
        self.disputed =
            self.own.commands.keys().filter(|command| self.is_disputed(command)).cloned().collect();
    }

    fn is_disputed(&self, command: &str) -> bool {
        let own = self.own.commands.get(command);
        // A stopped replica applies the command only after a restart with a program that knows it.
        let lacking = self.others.values().filter(|other| !other.is_stopped).filter(|other| {
            let theirs = other.commands.get(command);
            !own.zip(theirs).is_some_and(|(own, theirs)| own.is_subset(theirs))
        });
        lacking.count() > self.faulty_max
    }

    /// Returns whether some other node lacks a command or an argument that this node knows.
    pub(crate) fn has_disputes(&self) -> bool {
        !self.disputed.is_empty()
    }

    /// Checks that all these members know a command. It ignores members whose replicas have
    /// stopped, or whose release is unknown.
    ///
    /// # Errors
    /// [`UnknownToMember`] with the first member that does not know it.
    pub fn check(
        &self,
        command: &[u8],
        members: impl Iterator<Item = NodeId>,
    ) -> Result<(), UnknownToMember> {
        self.check_as(operation_name(command).unwrap_or_default(), command, members)
    }

    /// Does what [`Self::check`] does, for a command that has this name in the releases.
    fn check_as(
        &self,
        name: &str,
        command: &[u8],
        members: impl Iterator<Item = NodeId>,
    ) -> Result<(), UnknownToMember> {
        if !self.disputed.contains(name) {
            return Ok(());
        }
        let given = arguments(command);
        let others = members.filter_map(|member| Some((member, self.others.get(&member)?)));
        let running = others.filter(|(_, release)| !release.is_stopped);
        let mut lacking = running.filter_map(|(node, release)| {
            let Some(known) = release.commands.get(name) else {
                return Some(UnknownToMember { node, what: format!("the command {name:?}") });
            };
            let unknown = given.iter().find(|argument| !known.contains(*argument))?;
            Some(UnknownToMember { node, what: format!("the argument {unknown:?} of {name:?}") })
        });
        lacking.nth(self.faulty_max).map_or(Ok(()), Err)
    }

    /// Returns the command that raises the group from the versions `present` to those that all
    /// `members` know. `None` if there are no later ones.
    /// `members` are those that store commands.
    pub(crate) fn raise(
        &self,
        here: NodeId,
        present: Versions,
        mut members: impl Iterator<Item = NodeId>,
    ) -> Option<GroupCommand> {
        let all = members.try_fold(self.own.versions, |known, member| {
            if member == here {
                return Some(known);
            }
            if self.is_left_out(member) {
                // It must still be able to read the log, so it holds the framework's version back.
                let framework = self.versions_of(member).unwrap_or(Versions::FLOOR).framework;
                return Some(known.and(Versions { framework, ..known }));
            }
            // A new group waits for all reports, so that it begins with the latest rules.
            let at_least = (present != Versions::FIRST).then_some(Versions::FLOOR);
            Some(known.and(self.versions_of(member).or(at_least)?))
        })?;
        let program = all.program.min(self.limit).max(present.program);
        let to = Versions { framework: all.framework.max(present.framework), program };
        if to == present {
            return None;
        }
        // Where replicas may lie, only this node's release is trusted.
        let mut releases = vec![&self.own];
        if self.faulty_max == 0 {
            releases.extend(self.others.values());
        }
        let fields = releases
            .into_iter()
            .filter(|release| release.versions.program == program)
            .map(|release| &release.fields);
        Some(GroupCommand::Raise {
            to,
            fields: fields.max().map(|fields| fields.to_vec()).unwrap_or_default(),
        })
    }

    /// Returns the versions that another member knows; `None` if they are unknown.
    fn versions_of(&self, member: NodeId) -> Option<Versions> {
        let assumed = Versions { framework: self.own.versions.framework, ..Versions::FIRST };
        let reported = self.others.get(&member).map(Release::versions);
        let reported = reported.or_else(|| self.assumes_own_framework.then_some(assumed));
        if self.faulty_max == 0 {
            return reported;
        }
        let Versions { framework, program } = reported.unwrap_or(Versions::FLOOR);
        Some(Versions { framework: framework.max(Versions::FLOOR.framework), program })
    }

    /// Returns whether the leader may raise the group from the versions `present` to the versions
    /// `to`: all `members` know them, or the group uses them already.
    pub(crate) fn permits(
        &self,
        to: Versions,
        here: NodeId,
        present: Versions,
        members: impl Iterator<Item = NodeId>,
    ) -> bool {
        let is_known = |to: Versions| to.and(present) == to;
        is_known(to)
            || matches!(
                self.raise(here, present, members),
                Some(GroupCommand::Raise { to: known, .. }) if to.and(known) == to
            )
    }

    /// Returns whether a node can read snapshots of the group at the versions `present`.
    pub fn reads_snapshots(&self, node: NodeId, present: Versions) -> bool {
        self.others.get(&node).is_some_and(|release| release.versions.and(present) == present)
    }

    /// Returns whether the replicas of all `voters` are known to have stopped.
    pub(crate) fn are_all_stopped(
        &self,
        here: NodeId,
        mut voters: impl Iterator<Item = NodeId>,
    ) -> bool {
        voters.all(|voter| {
            let release = if voter == here { Some(&self.own) } else { self.others.get(&voter) };
            release.is_some_and(Release::is_stopped)
        })
    }

    /// Returns a voter that can lead instead of this node, whose replica has stopped. `is_there`
    /// must return true for it, and its own replica must not have stopped.
    pub(crate) fn successor(
        &self,
        here: NodeId,
        mut voters: impl Iterator<Item = NodeId>,
        is_there: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        voters.find(|voter| {
            let goes_on = self.others.get(voter).is_none_or(|release| !release.is_stopped);
            *voter != here && goes_on && is_there(*voter)
        })
    }
}

/// Returns the names of the fields in the state of a program; empty if they are unknown.
///
/// A later version sets fields that are not in this list to their defaults. So the list must not
/// contain declared names if fields are encoded under other ones: an old field would be treated as
/// new.
fn fields(state: &StateType, program: Program) -> Vec<String> {
    let written = (state.default_fields)();
    let is_same = written.len() == state.fields.len()
        && written.iter().all(|field| state.fields.contains(field));
    let known = if is_same { program.fields_of(state) } else { &[] };
    known.iter().map(|field| (*field).to_owned()).collect()
}

/// Returns the names of the arguments in an encoded command.
fn arguments(command: &[u8]) -> Vec<String> {
    type Named = BTreeMap<String, BTreeMap<String, IgnoredAny>>;
    let named = read_value::<Named>(without_key(command)).unwrap_or_default();
    named.into_values().flat_map(BTreeMap::into_keys).collect()
}

fn put_names<'a>(out: &mut Vec<u8>, names: impl ExactSizeIterator<Item = &'a String>) {
    put_u32(out, names.len() as u32);
    for name in names {
        put_bytes(out, name.as_bytes());
    }
}

fn take_count(input: &mut Bytes) -> Result<usize, DecodeError> {
    let count = take_u32(input)? as usize;
    if count <= NAMES_MAX { Ok(count) } else { Err(DecodeError::Invalid("number of names")) }
}

fn take_name(input: &mut Bytes) -> Result<String, DecodeError> {
    let name = take_bytes(input)?;
    String::from_utf8(name.into()).map_err(|_| DecodeError::Invalid("name"))
}

fn parse_hold(text: &str) -> Option<Hold> {
    let mut words = text.split(' ');
    let index = Index(words.next()?.parse().ok()?);
    let position = words.next()?.parse().ok()?;
    let is_promise = words.next()?.parse().ok()?;
    Some(Hold { place: Place { index, position }, earlier: None, is_promise })
}

impl Encode for Release {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self {
            versions,
            commands,
            fields,
            is_stopped,
            key_lifetime,
            build,
            schema_hash,
            is_leaving,
            is_behind,
            hold,
            passed,
        } = self;
        let mut commands = BTreeMap::clone(commands);
        if *key_lifetime != KEY_LIFETIME {
            commands.insert(
                KEY_LIFETIME_NAME.to_owned(),
                [key_lifetime.as_millis().to_string()].into(),
            );
        }
        if let Some(build) = build {
            commands.insert(BUILD_NAME.to_owned(), [build.to_string()].into());
        }
        if let Some(hash) = schema_hash {
            commands.insert(SCHEMA_NAME.to_owned(), [hash.to_string()].into());
        }
        if *is_leaving {
            commands.insert(LEAVING_NAME.to_owned(), BTreeSet::new());
        }
        if *is_behind {
            commands.insert(BEHIND_NAME.to_owned(), BTreeSet::new());
        }
        if let Some(Hold { place, is_promise, .. }) = hold {
            let text = format!("{} {} {is_promise}", place.index.0, place.position);
            commands.insert(HOLD_NAME.to_owned(), [text].into());
        }
        if let Some(Index(index)) = passed {
            commands.insert(PASSED_NAME.to_owned(), [index.to_string()].into());
        }
        put_u32(out, versions.framework);
        put_u32(out, versions.program);
        out.push(u8::from(*is_stopped));
        put_names(out, fields.iter());
        put_u32(out, commands.len() as u32);
        for (command, arguments) in commands {
            put_bytes(out, command.as_bytes());
            put_names(out, arguments.iter());
        }
    }
}

impl Decode for Release {
    /// Reads a release. Data that a later version has added at the end is left unread.
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let versions = Versions { framework: take_u32(input)?, program: take_u32(input)? };
        let is_stopped = take_bool(input)?;
        let fields = (0..take_count(input)?).map(|_| take_name(input)).collect::<Result<_, _>>()?;
        let mut commands = BTreeMap::new();
        for _ in 0..take_count(input)? {
            let command = take_name(input)?;
            let arguments = (0..take_count(input)?).map(|_| take_name(input));
            commands.insert(command, arguments.collect::<Result<_, _>>()?);
        }
        let key_lifetime = commands
            .remove(KEY_LIFETIME_NAME)
            .and_then(|texts: BTreeSet<String>| texts.first()?.parse().ok())
            .map_or(KEY_LIFETIME, Duration::from_millis);
        let build = commands.remove(BUILD_NAME).and_then(|texts| texts.first()?.parse().ok());
        let schema_hash =
            commands.remove(SCHEMA_NAME).and_then(|texts| texts.first()?.parse().ok());
        let is_leaving = commands.remove(LEAVING_NAME).is_some();
        let is_behind = commands.remove(BEHIND_NAME).is_some();
        let hold = commands.remove(HOLD_NAME).and_then(|texts| parse_hold(texts.first()?));
        let passed =
            commands.remove(PASSED_NAME).and_then(|texts| texts.first()?.parse().ok()).map(Index);
        let commands = Arc::new(commands);
        Ok(Self {
            versions,
            commands,
            fields,
            is_stopped,
            key_lifetime,
            build,
            schema_hash,
            is_leaving,
            is_behind,
            hold,
            passed,
        })
    }
}
