//! Requests that only these protocols have, and how a host's inputs reach the roles of a node.

use super::{ACCEPTOR, LEARNER, PROPOSER};
use crate::{
    base::time::Time,
    contract::process::{Effect, Effects, Input, Process, RoleId, Ticket},
};

/// The inputs that only these protocols have. Proposers handle them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    /// Linearizable reads of the chosen value. Each is answered with `ReadReady`, at index zero if
    /// nothing was chosen when the read arrived.
    Read(Vec<Ticket>),
}

/// Returns the ids of the roles that receive an input of the host.
pub(super) fn concerned<R: Process>(input: &Input<R>) -> &'static [RoleId] {
    match input {
        Input::Tick => &[PROPOSER, ACCEPTOR, LEARNER],
        Input::Submit(_) | Input::Control(_) => &[PROPOSER],
        // These inputs already name their role, or do not occur: there are no snapshots.
        Input::Receive { .. } | Input::Persisted { .. } | Input::Snapshot(_) => &[],
    }
}

/// Runs a step of one role on behalf of the process `R`, which stands for any role of a node.
/// Converts the inputs and effects, which have the same contents for both.
pub(super) fn step<R, P>(role: &mut P, now: Time, input: Input<R>, out: &mut Effects<R>)
where
    R: Process,
    P: Process<Message = R::Message, Record = R::Record, Control = R::Control>,
{
    let mut effects = Effects::default();
    role.step(now, convert_input(input), &mut effects);
    for effect in effects.drain() {
        out.push(convert_effect(effect));
    }
}

fn convert_input<R, P>(input: Input<R>) -> Input<P>
where
    R: Process,
    P: Process<Message = R::Message, Record = R::Record, Control = R::Control>,
{
    match input {
        Input::Tick => Input::Tick,
        Input::Receive { from, message } => Input::Receive { from, message },
        Input::Submit(submissions) => Input::Submit(submissions),
        Input::Persisted { upto } => Input::Persisted { upto },
        Input::Snapshot(report) => Input::Snapshot(report),
        Input::Control(control) => Input::Control(control),
    }
}

fn convert_effect<R, P>(effect: Effect<P>) -> Effect<R>
where
    R: Process,
    P: Process<Message = R::Message, Record = R::Record, Control = R::Control>,
{
    match effect {
        Effect::Persist { token, record } => Effect::Persist { token, record },
        Effect::Send { to, message, after } => Effect::Send { to, message, after },
        Effect::Apply(decided) => Effect::Apply(decided),
        Effect::ReadReady { ticket, at } => Effect::ReadReady { ticket, at },
        Effect::Answer { ticket, error } => Effect::Answer { ticket, error },
        Effect::Done { ticket } => Effect::Done { ticket },
        Effect::Route { leader } => Effect::Route { leader },
        Effect::Compact { before } => Effect::Compact { before },
        Effect::Snapshot(order) => Effect::Snapshot(order),
    }
}
