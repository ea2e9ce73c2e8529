//! The methods of `Cx<Self>`, and the recipients of messages.

use std::{fmt, marker::PhantomData, time::Duration};

use serde::{Serialize, de::DeserializeOwned};

use super::{Appends, Emits, Item, Kind, sinks::SinkLimits};
use crate::{
    base::{
        msgpack::{read_value, write_command},
        time::WallTime,
    },
    contract::{log::Index, process::GroupId},
    state::{
        items::Collected,
        keyspace::users_key,
        request::{STATE_KEY_BYTES_MAX, with_key},
        state_machine::{Cx, StateMachine},
    },
};

#[track_caller]
pub(super) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64);
    write_command(&mut bytes, value).expect("a timer, event, message or item must be encodable");
    bytes
}

/// Effects. They take place together with the command's changes to the state, or not at all.
///
/// # Panics
/// * `schedule`, `schedule_every`, `cancel` and `send` panic if the name of the timer or of the
///   recipient is longer than 256 bytes.
/// * `schedule`, `schedule_every`, `emit`, `append` and `send` panic if the encoded value is longer than
///   1 MiB, or if the value cannot be encoded.
/// * [`Target::at`] panics if the key is longer than 16 KiB.
///
/// No other method of a `Cx` panics.
impl<S: StateMachine> Cx<S> {
    /// Returns the key of the state in its family; empty for a single state. In a procedure, it is the
    /// name of the partition.
    pub fn key(&self) -> &str {
        let Collected { key, is_in_keyspace, .. } = &self.collected;
        users_key(key, *is_in_keyspace)
    }

    /// Returns a number that is higher than all that this state has got before, also after a
    /// deletion or a restore. It serves as an id, or as a fencing token.
    pub fn number(&mut self) -> u64 {
        self.next_number()
    }

    /// Runs `command` on this state once, at `at` or later. It replaces the timer of this name.
    #[track_caller]
    pub fn schedule(
        &mut self,
        name: impl AsRef<str>,
        at: WallTime,
        command: impl Into<S::Command>,
    ) {
        self.collected.add(Kind::Timer, at, name.as_ref(), &encode(&command.into()), None);
    }

    /// Runs `command` after each `period`, which counts as at least a millisecond. Periods that were
    /// missed run it once. It replaces the timer of this name.
    #[track_caller]
    pub fn schedule_every(
        &mut self,
        name: impl AsRef<str>,
        period: Duration,
        command: impl Into<S::Command>,
    ) {
        let period = u64::try_from(period.as_millis()).unwrap_or(u64::MAX).max(1);
        let at = WallTime(self.time().0.saturating_add(period));
        self.collected.add(Kind::Timer, at, name.as_ref(), &encode(&command.into()), Some(period));
    }

    /// Removes this state's timer of this name, if it has one.
    #[track_caller]
    pub fn cancel(&mut self, name: impl AsRef<str>) {
        self.collected.add(Kind::Cancel, self.time(), name.as_ref(), &[], None);
    }

    /// Emits an event to the subscribers.
    #[track_caller]
    pub fn emit(&mut self, event: impl Into<S::Event>)
    where
        S: Emits,
    {
        self.collected.add(Kind::Event, self.time(), "", &encode(&event.into()), None);
    }

    /// Appends an item to this state's log. It stays there until a trim, or until the state is deleted.
    #[track_caller]
    pub fn append(&mut self, item: impl Into<S::Item>)
    where
        S: Appends,
    {
        self.collected.add(Kind::Append, self.time(), "", &encode(&item.into()), None);
    }

    /// Drops the items of this state's log that were appended before a time.
    pub fn trim_log(&mut self, before: WallTime)
    where
        S: Appends,
    {
        self.collected.add(Kind::Trim, self.time(), "", &encode(&before), None);
    }

    /// Sends a command to a [`Target`] exactly once, or a value to a [`Sink`] at least once. Messages
    /// from one state to one recipient keep their order. It needs `#[replica(outbox)]`.
    #[track_caller]
    pub fn send<M>(&mut self, to: impl Recipient<M>, message: M) {
        const {
            assert!(
                S::EFFECTS.outbox.is_some(),
                "a state that sends messages needs `#[replica(outbox)]`"
            )
        };
        let trigger = self.collected.trigger.filter(|_| !self.collected.has_former_run_rules);
        let (kind, name, value) = to.address(message, trigger.map(|trigger| trigger.id));
        self.collected.add(kind, self.time(), name, &value, None);
    }

    /// Deletes this state, its timers and its log when the command ends. Its messages are still delivered. A
    /// later command finds the default state.
    pub fn delete(&mut self) {
        const {
            assert!(!S::IS_PARTITION, "a procedure deletes single states: `self.TABLE.delete(key)`")
        };
        self.collected.deletes = true;
    }
}

/// For unit tests of commands.
impl<S: StateMachine> Cx<S> {
    /// Creates the context of a command at this time.
    pub fn for_test(time: WallTime) -> Self {
        Cx::new(GroupId(0), Index(1), time).with_counter(Some(0)).take_typed()
    }

    /// Returns when the timer of this name is due, if the commands have left one.
    pub fn scheduled(&self, name: &str) -> Option<WallTime> {
        let sets_or_cancels = |effect: &&Item| {
            matches!(effect.kind(), Kind::Timer | Kind::Cancel) && effect.name() == name.as_bytes()
        };
        let latest = self.collected.items.iter().rfind(sets_or_cancels)?;
        (latest.kind() == Kind::Timer).then(|| latest.time())
    }

    /// Returns the events that the commands have emitted.
    pub fn emitted(&self) -> Vec<S::Event>
    where
        S: Emits,
    {
        let events = self.collected.items.iter().filter(|effect| effect.kind() == Kind::Event);
        events.filter_map(|event| read_value(event.value()).ok()).collect()
    }

    /// Returns the items that the commands have appended.
    pub fn appended(&self) -> Vec<S::Item>
    where
        S: Appends,
    {
        let items = self.collected.items.iter().filter(|effect| effect.kind() == Kind::Append);
        items.filter_map(|item| read_value(item.value()).ok()).collect()
    }

    /// Returns how often the commands have sent this message to this recipient.
    pub fn times_sent<M>(&self, to: impl Recipient<M>, message: M) -> usize {
        let (kind, name, value) = to.address(message, None);
        let is_same = |effect: &&Item| {
            effect.kind() == kind && effect.name() == name.as_bytes() && effect.value() == value
        };
        self.collected.items.iter().filter(is_same).count()
    }

    /// Returns whether a command has called [`delete`](Self::delete).
    pub fn is_deleted(&self) -> bool {
        self.collected.deletes
    }
}

/// A recipient of messages of the type `M`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` takes no message of the type `{M}`",
    note = "a `Target<T>` takes the commands of `T`, and a `Sink<M>` takes an `M`"
)]
pub trait Recipient<M> {
    /// Returns the kind, the name and the value of the message's item. `trigger` stands for what has
    /// brought the sending command.
    #[doc(hidden)]
    fn address(self, message: M, trigger: Option<u64>) -> (Kind, &'static str, Vec<u8>);
}

/// A group or family that gets messages: `const BANK: Target<Account> = Target::named("bank");`.
pub struct Target<T>(&'static str, PhantomData<fn() -> T>);

/// A state of a family that gets messages: `BANK.at("alice")`.
pub struct KeyTarget<T>(Target<T>, String);

/// A handler in the program that gets messages: `const MAIL: Sink<Mail> = Sink::named("mail");`.
pub struct Sink<M> {
    name: &'static str,
    pub(super) limits: SinkLimits,
    message: PhantomData<fn() -> M>,
}

impl<T> Target<T> {
    /// Names the group or family. Each node of the sender must host it.
    pub const fn named(name: &'static str) -> Self {
        Self(name, PhantomData)
    }

    /// Returns the state with this key.
    ///
    /// # Panics
    /// If the key is longer than [`STATE_KEY_BYTES_MAX`].
    #[track_caller]
    pub fn at(&self, key: impl fmt::Display) -> KeyTarget<T>
    where
        T: StateMachine,
    {
        const { assert!(T::EFFECTS.is_keyed, "this target has a single state: leave out `.at(key)`") };
        let key = key.to_string();
        assert!(key.len() <= STATE_KEY_BYTES_MAX, "a key may have {STATE_KEY_BYTES_MAX} bytes");
        KeyTarget(Self::named(self.0), key)
    }
}

impl<M> Sink<M> {
    /// Names the sink. Each node of the sender must add a handler for it.
    pub const fn named(name: &'static str) -> Self {
        Self { name, limits: SinkLimits::DEFAULT, message: PhantomData }
    }

    /// Sets the time after which a call of the handler is cancelled and repeated. The default is a
    /// minute. Only the `Sink` with which the handler is added counts.
    #[must_use]
    pub const fn time_limit(mut self, limit: Duration) -> Self {
        self.limits.time = limit;
        self
    }

    /// Sets how many calls of the handler run at once for each sending group, from 1 to 1,024. The
    /// default is 64. Only the `Sink` with which the handler is added counts.
    #[must_use]
    pub const fn concurrency(mut self, calls: usize) -> Self {
        self.limits.concurrency = calls;
        self
    }

    /// Returns the name.
    pub const fn name(&self) -> &'static str {
        self.name
    }
}

impl<T: StateMachine, M: Into<T::Command>> Recipient<M> for Target<T> {
    fn address(self, message: M, _: Option<u64>) -> (Kind, &'static str, Vec<u8>) {
        const { assert!(!T::EFFECTS.is_keyed, "this target is a family: add `.at(key)`") };
        (Kind::Message, self.0, encode(&message.into()))
    }
}

impl<T: StateMachine, M: Into<T::Command>> Recipient<M> for KeyTarget<T> {
    fn address(self, message: M, trigger: Option<u64>) -> (Kind, &'static str, Vec<u8>) {
        let Self(Target(family, _), key) = self;
        let mut command = message.into();
        if let Some(trigger) = trigger {
            T::note_trigger(&mut command, trigger);
        }
        (Kind::Message, family, with_key(&key, &encode(&command)))
    }
}

impl<M: Serialize + DeserializeOwned> Recipient<M> for Sink<M> {
    fn address(self, message: M, _: Option<u64>) -> (Kind, &'static str, Vec<u8>) {
        (Kind::SinkMessage, self.name, encode(&message))
    }
}
