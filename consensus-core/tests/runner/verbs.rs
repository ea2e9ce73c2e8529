//! The verbs that move clocks, records and messages. A verb without its `NODES` is for all nodes.
//!
//! | verb | what it does |
//! | --- | --- |
//! | `advance 100ms NODES`, `pause 100ms NODES` | advances clocks, with or without a tick |
//! | `persist ROLE [N]` | makes the oldest records durable, all by default |
//! | `deliver FROM TO [at=] [N]` | delivers all messages, or the one `at` a position, or N |
//! | `drop FROM TO [at=] [N]` | loses them; for both verbs N may be written `count=N` |
//! | `duplicate FROM TO [at=]` | copies a message to the end of its link |
//! | `partition NODES` | cuts these nodes from all others, in both directions |
//! | `cut FROM TO`, `heal` | cuts one direction; repairs all links |
//! | `crash NODE [kept=N]` | stops a node; N of its waiting records still become durable |
//! | `restart NODE` | starts it from its disk |
//! | `stabilize NODES` | writes and delivers among them until nothing is left; no time passes |
//! | `run 500ms [stalled=NODE]` | advances and stabilizes beat by beat, but for a stalled disk |
//! | `beat N` | N times: writes all records, delivers what is in flight, and advances by a beat |
//! | `network` | shows the messages in flight |

use std::time::Duration;

use consensus_core::{Address, Input, NodeId, Time};

use super::{Arguments, Cluster, Host, ScriptResult, links::Link};

/// The interval of heartbeats and retries.
pub(crate) const BEAT: Duration = Duration::from_millis(100);

/// After this many rounds, messages are taken to cause each other without end.
const ROUNDS_MAX: usize = 1_000;

impl<H: Host> Cluster<H> {
    pub(crate) fn run_shared_verb(
        &mut self,
        verb: &str,
        arguments: &mut Arguments<'_>,
    ) -> ScriptResult {
        match verb {
            "advance" => {
                let passed = arguments.duration()?;
                self.tick(&self.named_nodes(arguments)?, passed);
            }
            "pause" => {
                let passed = arguments.duration()?;
                for node in self.named_nodes(arguments)? {
                    self.pause(node, passed);
                }
            }
            "persist" => {
                let role = self.named_role(arguments.word()?)?;
                let count = arguments.take_optional()?.unwrap_or(usize::MAX);
                self.persist(role, count);
            }
            "deliver" => self.for_named_messages(arguments, Self::deliver)?,
            "drop" => self.for_named_messages(arguments, Self::lose)?,
            "duplicate" => {
                let at = arguments.option("at")?.unwrap_or(0);
                if !self.links.duplicate(arguments.link()?, at) {
                    return Err("the message is not there".into());
                }
            }
            "partition" => self.partition(&arguments.take_all()?),
            "cut" => self.links.cut(arguments.take()?, arguments.take()?),
            "heal" => self.links.heal(),
            "crash" => self.crash(arguments.take()?, arguments.option("kept")?.unwrap_or(0)),
            "restart" => self.restart(arguments.take()?, Time::ZERO),
            "stabilize" => self.stabilize(&self.named_nodes(arguments)?, None)?,
            "run" => self.run_for(arguments.duration()?, arguments.option("stalled")?)?,
            "beat" => {
                let all = self.ids();
                for _ in 0..arguments.take::<u64>()? {
                    self.move_once(&all, None);
                    self.tick(&all, BEAT);
                }
            }
            "network" => {
                for packet in self.links.clone().packets() {
                    self.note(Self::format_packet(packet, "->"));
                }
            }
            _ => return Err(format!("{verb} is no verb").into()),
        }
        Ok(())
    }

    /// Takes the remaining words as nodes. Returns all nodes if there are no words.
    pub(crate) fn named_nodes(&self, arguments: &mut Arguments<'_>) -> ScriptResult<Vec<NodeId>> {
        if arguments.has_words() { arguments.take_all() } else { Ok(self.ids()) }
    }

    /// Finds a role by its name in traces, or by its node if that has only one.
    fn named_role(&self, name: &str) -> ScriptResult<Address> {
        if let [seat] = *H::SEATS {
            return Ok(Address { node: name.parse()?, seat });
        }
        let mut roles = self.ids().into_iter().flat_map(Self::roles_of);
        let role = roles.find(|role| H::format_role(*role) == name);
        role.ok_or_else(|| format!("{name} is no role").into())
    }

    fn for_named_messages(
        &mut self,
        arguments: &mut Arguments<'_>,
        remove: fn(&mut Self, Link, usize),
    ) -> ScriptResult {
        let link = arguments.link()?;
        let at = arguments.option("at")?;
        let first = at.unwrap_or(0);
        let available = self.links.count(link).saturating_sub(first);
        let default_count = if at.is_some() { 1 } else { available };
        let count = match arguments.option("count")? {
            Some(count) => count,
            None => arguments.take_optional()?.unwrap_or(default_count),
        };
        if count == 0 || count > available {
            return Err(format!("{available} messages are there").into());
        }
        (0..count).for_each(|_| remove(self, link, first));
        Ok(())
    }

    /// Adds a line about each node to the trace.
    pub(crate) fn show_all(&mut self, describe: fn(&Self, NodeId) -> String) {
        for node in self.ids() {
            self.note(format!("{node} {}", describe(self, node)));
        }
    }

    /// Makes up to `count` waiting records durable, and reports them to their role. Returns whether
    /// there were any.
    pub(crate) fn persist(&mut self, role: Address, count: usize) -> bool {
        // One by one, so that a message is checked at the earliest moment at which it may leave.
        let newest = (0..count).map_while(|_| self.write(role, 1)).last();
        let Some(upto) = newest else { return false };
        H::step(self, role, Input::Persisted { upto });
        true
    }

    fn partition(&mut self, nodes: &[NodeId]) {
        for other in self.ids().into_iter().filter(|node| !nodes.contains(node)) {
            for &node in nodes {
                self.links.cut(node, other);
                self.links.cut(other, node);
            }
        }
    }

    fn run_for(&mut self, passed: Duration, stalled: Option<NodeId>) -> ScriptResult {
        let all = self.ids();
        for _ in 0..passed.as_millis().div_ceil(BEAT.as_millis()) {
            self.tick(&all, BEAT);
            self.stabilize(&all, stalled)?;
        }
        Ok(())
    }

    pub(crate) fn stabilize(&mut self, nodes: &[NodeId], stalled: Option<NodeId>) -> ScriptResult {
        for _ in 0..ROUNDS_MAX {
            if !self.move_once(nodes, stalled) {
                return Ok(());
            }
        }
        Err("it never comes to rest".into())
    }

    /// Lets disks write, and then delivers what is in flight. Returns whether anything happened.
    fn move_once(&mut self, nodes: &[NodeId], stalled: Option<NodeId>) -> bool {
        let has_written = self.write_disks(nodes, stalled);
        let has_delivered = self.deliver_in_flight(nodes);
        has_written || has_delivered
    }

    /// Writes the waiting records and one snapshot of each node. Returns whether there were any.
    pub(crate) fn write_disks(&mut self, nodes: &[NodeId], stalled: Option<NodeId>) -> bool {
        let mut has_written = false;
        for &node in nodes.iter().filter(|node| Some(**node) != stalled) {
            for role in Self::roles_of(node) {
                has_written |= self.persist(role, usize::MAX);
            }
            has_written |= H::save_snapshot(self, node);
        }
        has_written
    }

    /// Delivers the messages among these nodes, but not those that they cause. Returns whether
    /// there were any.
    pub(crate) fn deliver_in_flight(&mut self, nodes: &[NodeId]) -> bool {
        let mut busy = self.links.busy();
        busy.retain(|(link, _)| nodes.contains(&link.from) && nodes.contains(&link.to));
        for &(link, count) in &busy {
            (0..count).for_each(|_| self.deliver(link, 0));
        }
        !busy.is_empty()
    }
}
