//! The callers of a simulated eventual group, and what their answers must fulfil.

use std::time::Duration;

use super::{
    super::{Flaw, plan::Plan, trace::What, workload::Body},
    history::{Changes, KEYS},
    model,
    model::Command,
    world::{Checked, Event, OPERATIONS, World},
};
use crate::{
    base::{msgpack::read_value, time::Time},
    contract::{error::Outcome, membership::voters::NodeId, process::Ticket},
    protocols::{
        eventual::{Action, Answered, Context, Failure, Input, Level, Request},
        sim_hooks::random::Random,
    },
};

const TIMEOUT: Duration = Duration::from_millis(400);

/// One in so many commands has an idempotency key, and is repeated at another node.
const KEYED: u64 = 4;

#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) key: usize,
    /// `None` for a delete.
    pub(super) body: Option<Body>,
    pub(super) level: Level,
    is_keyed: bool,
    uses_token: bool,
    /// The first call with the same idempotency key, if this is a repeat.
    pub(super) repeats: Option<usize>,
    pub(super) node: Option<NodeId>,
    /// The changes that it must see because of its level, and because of its token.
    pub(super) needs: [Changes; 2],
    /// The changes that it saw, and the number of the one that it made.
    pub(super) saw: Changes,
    pub(super) change: Option<usize>,
    /// Whether a node ran on an old disk image during the call.
    pub(super) meets_image: bool,
    token: Option<Context>,
    pub(super) is_over: bool,
}

impl<const LAZY: bool> World<'_, LAZY> {
    pub(super) fn plan_calls(&mut self, plan: &Plan, count: usize) {
        let mut operations = Random::new(plan.seed(), OPERATIONS);
        let mut random = Random::new(plan.seed(), 2);
        let mut times: Vec<Duration> = Vec::new();
        for _ in 0..plan.operations() {
            // Half of the calls follow the previous one closely.
            let near =
                times.last().map(|last| *last + random.between(Duration::ZERO, TIMEOUT / 20));
            let at = match near {
                Some(near) if random.below(2) == 0 => near,
                _ => random.between(Duration::ZERO, plan.duration()),
            };
            times.push(at);
        }
        times.sort_unstable();
        for (number, at) in times.into_iter().take(count).enumerate() {
            let body = match self.subject {
                Some(subject) => subject.draw(&mut operations).ok(),
                None => Some(model::draw(number, &mut operations)),
            };
            let levels = [Level::One, Level::One, Level::Quorum, Level::Quorum, Level::All];
            let call = Call {
                key: random.place(KEYS.len()),
                body: body.filter(|_| random.below(25) > 0),
                level: random.pick(&levels).copied().unwrap_or(Level::One),
                is_keyed: random.below(KEYED) == 0,
                uses_token: random.below(3) == 0,
                repeats: None,
                node: None,
                needs: Default::default(),
                saw: Changes::default(),
                change: None,
                meets_image: false,
                token: None,
                is_over: false,
            };
            let at = (Time::ZERO + at).min(self.faults_end);
            self.engine.schedule(at, Event::Call(Box::new(call)));
        }
    }

    pub(super) fn on_call(&mut self, mut call: Call) -> Checked {
        let number = self.calls.len();
        // A replica that has lost the first attempt's record runs the command again.
        let has_forgotten = call.repeats.is_some_and(|first| first < self.calls_before_loss);
        let is_fit = |id: &NodeId| {
            let is_complete = self.nodes.get(id).is_some_and(|node| node.is_complete);
            self.replica(*id).is_some() && (call.repeats.is_none() || is_complete)
        };
        let fit: Vec<NodeId> = self.ids().into_iter().filter(is_fit).collect();
        let Some(id) = self.random.pick(&fit).copied() else { return Ok(()) };
        if has_forgotten {
            return Ok(());
        }
        let action = match call.body.clone() {
            Some(Body::Command(command)) => Action::Command(command),
            Some(Body::Query(query)) => Action::Query(query),
            None => Action::Delete,
        };
        let is_query = matches!(action, Action::Query(_));
        if call.is_keyed && !is_query && call.repeats.is_none() {
            let repeat = Call { repeats: Some(number), ..call.clone() };
            let pause = self.random.between(Duration::ZERO, 3 * TIMEOUT);
            self.engine.schedule_in(pause, Event::Call(Box::new(repeat)));
        }
        let has_token =
            |earlier: &&Call| call.uses_token && earlier.key == call.key && earlier.token.is_some();
        let earlier = self.calls.iter().skip(self.calls_before_loss).rfind(has_token);
        let removes = self.subject.is_none()
            && matches!(
                call.command(),
                Some(Command::Remove(_) | Command::ResetVisits | Command::RemoveStock(_))
            );
        let reads = is_query || removes || call.body.is_none();
        let [by_level, by_token] = &mut call.needs;
        earlier.inspect(|earlier| by_token.add(&earlier.saw));
        if let Some(history) = self.history.get(call.key)
            && reads
            && call.level > Level::One
        {
            by_level.add(&history.at_quorum);
        }
        let name = call.repeats.unwrap_or(number).to_string();
        let request = Request {
            key: KEYS.get(call.key).copied().unwrap_or_default().to_owned(),
            action,
            level: call.level,
            after: earlier.and_then(|earlier| earlier.token.clone()),
            idempotency_key: (call.is_keyed && !is_query).then(|| name.into()),
            timeout: TIMEOUT,
        };
        let subject = self.subject;
        let operation = number as u64;
        self.engine.note(Some(id), [5, operation, 0], || {
            let body = call.body.as_ref().map(|body| match (subject, call.command()) {
                (Some(subject), _) => subject.describe(body),
                (None, command) => {
                    command.map_or_else(|| "read".to_owned(), |command| format!("{command:?}"))
                }
            });
            let text = format!(
                "{}: {} at {}",
                request.key,
                body.as_deref().unwrap_or("delete"),
                call.level
            );
            What::Call { operation, process: id.number(), text }
        });
        self.calls.push(Call { node: Some(id), meets_image: self.on_image.is_some(), ..call });
        self.step(id, Input::Calls(vec![(Ticket(operation), request)]))
    }

    pub(super) fn on_answer(
        &mut self,
        id: NodeId,
        Ticket(operation): Ticket,
        result: Result<Answered, Failure>,
    ) -> Checked {
        self.engine.note(Some(id), [6, operation, u64::from(result.is_ok())], || What::Return {
            operation,
            text: result.as_ref().map_or_else(ToString::to_string, |_| "ok".into()),
        });
        let Some(call) = self.calls.get_mut(operation as usize) else { return Ok(()) };
        if std::mem::replace(&mut call.is_over, true) {
            return self.fail(Flaw::Outcome, format!("call {operation} was answered twice"));
        }
        match result {
            Ok(answered) => {
                self.answered += 1;
                call.token = Some(answered.context);
                self.check_acknowledged(id, operation as usize)
            }
            Err(failure) if call.change.is_some() && failure.outcome() == Outcome::NotApplied => {
                self.fail(Flaw::Outcome, format!("call {operation} ran, but was told: {failure}"))
            }
            Err(failure @ (Failure::Replaced { .. } | Failure::Unreadable { .. })) => {
                self.fail(Flaw::Invariant, failure.to_string())
            }
            Err(_) => Ok(()),
        }
    }
}

impl Call {
    /// Returns the command, if it is one of the built-in struct.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn command(&self) -> Option<Command> {
        read_value(self.body.as_ref()?.bytes()).ok()
    }
}
