//! The callers of a simulated eventual group, and what their answers must fulfil.

use std::time::Duration;

use super::{
    super::Flaw,
    Subject,
    causal::{SESSIONS, Session},
    history::{Changes, KEYS, PerKey},
    model::{self, Command},
    world::{Checked, Event, OPERATIONS, World},
};
use crate::{
    base::{msgpack::read_value, time::Time},
    contract::{error::Outcome, membership::voters::NodeId, process::Ticket},
    protocols::{
        eventual::{Action, Answered, Failure, Input, Level, Request},
        sim_hooks::random::Random,
    },
    sim::{
        common::{plan::Plan, trace::What},
        workloads::workload::Body,
    },
    state::{effects::EffectQuery, scan::KeyRange},
};

const TIMEOUT: Duration = Duration::from_millis(400);

/// One in so many commands has an idempotency key, and is repeated at another node.
const KEYED: u64 = 4;

/// One in so many calls is a scan of all keys.
const SCANS: u64 = 16;

/// A caller begins a new session before one in so many of its calls, and after one in so many
/// failures to get its past.
const NEW_SESSIONS: u64 = 30;
const ABANDONED_SESSIONS: u64 = 4;

#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) key: usize,
    /// `None` for a delete.
    pub(super) body: Option<Body>,
    pub(super) level: Level,
    is_keyed: bool,
    pub(super) is_scan: bool,
    /// The number of its session, if it has one.
    pub(super) session: Option<usize>,
    /// The first call with the same idempotency key, if this is a repeat.
    pub(super) repeats: Option<usize>,
    pub(super) node: Option<NodeId>,
    /// The changes to its key that it must see because of its level.
    pub(super) needs: Changes,
    /// The past of its session when it began.
    pub(super) past: PerKey,
    /// The changes that it saw, once it has run, and the number of the one that it made.
    pub(super) saw: Option<PerKey>,
    pub(super) change: Option<usize>,
    /// Whether a node ran on an old disk image during the call.
    pub(super) meets_image: bool,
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
            let level = random.pick(&levels).copied().unwrap_or(Level::One);
            let is_scan = random.below(SCANS) == 0;
            let call = Call {
                key: random.place(KEYS.len()),
                body: if is_scan {
                    Some(scan_of_all_keys())
                } else {
                    body.filter(|_| random.below(25) > 0)
                },
                level: if is_scan { Level::One } else { level },
                is_keyed: random.below(KEYED) == 0,
                is_scan,
                session: (random.below(2) == 0).then(|| random.place(SESSIONS)),
                repeats: None,
                node: None,
                needs: Changes::default(),
                past: PerKey::default(),
                saw: None,
                change: None,
                meets_image: false,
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
            let has_finished_round = self.nodes.get(id).is_some_and(|node| node.has_finished_round);
            self.replica(*id).is_some() && (call.repeats.is_none() || has_finished_round)
        };
        let fit: Vec<NodeId> = self.ids().into_iter().filter(is_fit).collect();
        if has_forgotten {
            return Ok(());
        }
        let Some(&id) = self.random.pick(&fit) else { return Ok(()) };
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
        self.maybe_begin_new_session(call.session, NEW_SESSIONS);
        let session = call.session.and_then(|session| self.sessions.get(session));
        let token = session.map(|session| session.token.clone());
        call.past = session.map(|session| session.past.clone()).unwrap_or_default();
        let removes = self.subject.is_none()
            && matches!(
                call.command(),
                Some(Command::Remove(_) | Command::ResetVisits | Command::RemoveStock(_))
            );
        let reads = is_query || removes || call.body.is_none();
        if let Some(history) = self.history.get(call.key)
            && reads
            && call.level > Level::One
        {
            call.needs.add(&history.at_quorum);
        }
        let name = call.repeats.unwrap_or(number).to_string();
        let request = Request {
            key: KEYS.get(call.key).copied().unwrap_or_default().to_owned(),
            action,
            level: call.level,
            after: token,
            idempotency_key: (call.is_keyed && !is_query).then(|| name.into()),
            timeout: TIMEOUT,
        };
        let subject = self.subject;
        let operation = number as u64;
        self.engine.note(Some(id), [5, operation, 0], || What::Call {
            operation,
            process: id.number(),
            text: call.describe(subject),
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
                self.on_token(operation as usize, &answered.context)?;
                self.check_scan_is_durable(id, operation as usize)?;
                self.check_acknowledged(id, operation as usize)
            }
            Err(failure) if call.change.is_some() && failure.outcome() == Outcome::NotApplied => {
                self.fail(Flaw::Outcome, format!("call {operation} ran, but was told: {failure}"))
            }
            Err(failure @ (Failure::Replaced { .. } | Failure::Unreadable { .. })) => {
                self.fail(Flaw::Invariant, failure.to_string())
            }
            Err(Failure::Behind) => {
                let session = call.session;
                self.maybe_begin_new_session(session, ABANDONED_SESSIONS);
                Ok(())
            }
            Err(_) => Ok(()),
        }
    }

    /// Forgets a session's past in one of `odds` cases.
    fn maybe_begin_new_session(&mut self, session: Option<usize>, odds: u64) {
        if let Some(session) = session.and_then(|session| self.sessions.get_mut(session))
            && self.random.below(odds) == 0
        {
            *session = Session::default();
        }
    }
}

fn scan_of_all_keys() -> Body {
    let range = KeyRange { limit: KEYS.len(), ..KeyRange::default() };
    Body::Query(EffectQuery::Scan(range).to_request())
}

impl Call {
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn describe(&self, subject: Option<&dyn Subject>) -> String {
        let key = KEYS.get(self.key).copied().unwrap_or_default();
        let action = match (&self.body, subject, self.command()) {
            _ if self.is_scan => "scan".to_owned(),
            (None, ..) => format!("{key}: delete"),
            (Some(body), Some(subject), _) => format!("{key}: {}", subject.describe(body)),
            (Some(_), None, Some(command)) => format!("{key}: {command:?}"),
            (Some(_), None, None) => format!("{key}: read"),
        };
        let session = self.session.map(|session| format!(" in session {session}"));
        format!("{action} at {}{}", self.level, session.unwrap_or_default())
    }

    /// Returns the command, if it is one of the built-in struct.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn command(&self) -> Option<Command> {
        read_value(self.body.as_ref()?.bytes()).ok()
    }
}
