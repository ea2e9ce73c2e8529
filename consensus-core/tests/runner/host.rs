//! What a kind of protocol supplies to the runner.

use consensus_core::{
    Address, Effect, Input, LogProtocol, NodeId, Process, RoleId, Token,
    mutants::Bug,
    sim::{Broken, Judge},
};

use super::{Arguments, Cluster, RoundTrip, ScriptResult};

pub(super) type Message<H> = <<H as Host>::Process as Process>::Message;
pub(super) type Record<H> = <<H as Host>::Process as Process>::Record;

/// The callers, the state machines and the invariants of a cluster.
pub(crate) trait Host: Sized {
    type Process: Process<Message: RoundTrip, Record: RoundTrip>;

    /// The roles of a node, numbered from 0. Each is a process with a disk of its own.
    const SEATS: &'static [RoleId] = &[RoleId::ONLY];

    /// Whether the cluster traces records, messages and crashes.
    const TRACES_DETAILS: bool = true;

    /// Carries out the verb `cluster`.
    fn start(options: &mut Arguments<'_>, bug: Option<Bug>) -> ScriptResult<Cluster<Self>>;

    /// Carries out any other verb.
    fn run(cluster: &mut Cluster<Self>, verb: &str, arguments: &mut Arguments<'_>) -> ScriptResult;

    /// Returns the configuration for the next start of a role.
    fn config(&self, role: Address) -> <Self::Process as Process>::Config;

    /// Passes an input to [`Cluster::effects_of`], and carries out the effects.
    fn step(cluster: &mut Cluster<Self>, role: Address, input: Input<Self::Process>);

    /// Checks the invariants after an event of a role.
    fn check(
        cluster: &mut Cluster<Self>,
        role: Address,
        event: &Event<'_, Self::Process>,
    ) -> Result<(), Broken>;

    /// Forgets what a node had in memory.
    fn on_crash(cluster: &mut Cluster<Self>, node: NodeId);

    /// Rebuilds a node's roles with [`Cluster::recover`], and then its state machine.
    fn on_restart(cluster: &mut Cluster<Self>, node: NodeId);

    /// Writes the oldest snapshot that waits on a node. Returns false if there is none.
    fn save_snapshot(_: &mut Cluster<Self>, _: NodeId) -> bool {
        false
    }

    fn format_role(role: Address) -> String {
        role.node.to_string()
    }

    fn format_message(message: &Message<Self>) -> String;

    fn format_record(record: &Record<Self>) -> String;
}

/// What has happened to a role.
pub(crate) enum Event<'a, P: Process> {
    Recovered,
    Stepped { effects: &'a [Effect<P>] },
    Durable { upto: Token },
    Sent { to: NodeId, message: &'a P::Message },
}

impl<P: LogProtocol> Event<'_, P> {
    /// Checks the invariants of a protocol that replicates a log.
    pub(crate) fn show_to(
        &self,
        judge: &mut P::Judge,
        node: NodeId,
        process: &P,
    ) -> Result<(), Broken> {
        match *self {
            Self::Recovered => judge.recovered(process),
            Self::Stepped { effects } => judge.stepped(process, effects),
            Self::Durable { upto } => judge.durable(node, upto),
            Self::Sent { to, message } => judge.sent(node, to, message),
        }
    }
}
