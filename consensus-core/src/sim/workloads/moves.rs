//! Splits and merges a family of the user's states while it takes commands.
//!
//! This checks the user's type and its indexes. The hand-over itself meets faults in
//! `tests/regions`.

use std::time::Duration;

use bytes::Bytes;

use super::workload::{AnyWorkload, Body, Workload, bodies};
use crate::{
    base::{
        codec::{Encode, from_compact},
        invariant::assert_holds,
        time::{Time, WallTime},
    },
    contract::{log::Decided, process::GroupId},
    sim::Random,
    state::{
        effects::EffectCommand,
        keyed::Keyed,
        replica::{
            self, AnyReplica, AnyState, Envelope, GroupCommand, Reply, RequestId, SessionId,
            StateType, Versions,
            invariants::{Checks, check_replica},
        },
        request::with_key,
        spans::{
            Action, HandOver, Layout, Next, Plan, Progress, Span, invariants::check_hand_over,
        },
        state_machine::StateMachine,
    },
};

/// The first key stays, and the others move. Any type of keys can read a number.
const KEYS: [&str; 3] = ["1", "2", "3"];
const ROOT: &str = "simulated";

/// The time between two entries.
const STEP: Duration = Duration::from_millis(20);

/// Runs so many operations, and returns the number of hand-overs.
///
/// # Errors
/// What is wrong with the type, for people.
pub fn move_keys<S: StateMachine>(
    seed: u64,
    operations: usize,
    workload: &dyn Workload<S>,
) -> Result<u64, String> {
    let check = |family: &dyn AnyState| {
        family.typed::<Keyed<S>>().states().values().try_for_each(|state| workload.check(state))
    };
    run(StateType::of::<Keyed<S>>(), &workload, &check, seed, operations)
}

struct Family<'a> {
    /// The root, and the region that was split off last.
    groups: [Box<AnyReplica>; 2],
    now: WallTime,
    check: &'a dyn Fn(&dyn AnyState) -> Result<(), String>,
    queries: Vec<Bytes>,
}

#[cfg_attr(not(feature = "mutants"), inline)]
fn run(
    state: &'static StateType,
    workload: &dyn AnyWorkload,
    check: &dyn Fn(&dyn AnyState) -> Result<(), String>,
    seed: u64,
    operations: usize,
) -> Result<u64, String> {
    let mut random = Random::new(seed, 0);
    let mut commands = Vec::new();
    let mut id = 0;
    let mut family = Family {
        groups: [ROOT, ""].map(|name| state.replica(GroupId::named(name))),
        now: WallTime(1_700_000_000_000),
        check,
        queries: Vec::new(),
    };
    for (body, _) in bodies(workload, &mut random, operations)? {
        match body {
            Body::Command(command) => commands.push(command),
            Body::Query(query) => family.queries.push(query),
        }
    }
    let raise =
        GroupCommand::Raise { to: Versions::known(state.program.version()), fields: Vec::new() };
    family.apply(0, raise.encoded().into())?.ok();
    while !commands.is_empty() {
        let name = format!("{ROOT}.r{}", id + 1);
        family.groups[1] = state.replica(GroupId::named(&name));
        for (source, target) in [(ROOT, &*name), (&name, ROOT)] {
            id += 1;
            let span = Span { start: KEYS[1].to_owned(), end: None };
            family.hand_over(
                &Plan {
                    id,
                    source: GroupId::named(source),
                    target: target.to_owned(),
                    span,
                    is_merge: target == ROOT,
                },
                &mut commands,
                &mut random,
            )?;
        }
    }
    Ok(id)
}

impl Family<'_> {
    fn group(&mut self, number: usize) -> &mut AnyReplica {
        let [root, region] = &mut self.groups;
        if number == 0 { root } else { region }
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn commit(&mut self, group: usize, body: replica::Body) -> Result<Reply, String> {
        self.now = self.now + STEP;
        let check = self.check;
        let command = Some(Envelope { at: self.now, body }.encoded().into());
        let replica = self.group(group);
        let reply =
            replica.apply(&Decided { index: replica.applied().next(), command, ticket: None });
        check(replica.machine())?;
        if let Some(states) = replica.machine().as_indexed() {
            states.check()?;
        }
        assert_holds(check_replica(replica, Checks::AnyProgram), &replica.applied());
        reply.ok_or_else(|| replica.stopped().map(ToString::to_string).unwrap_or_default())
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn apply(&mut self, group: usize, command: Bytes) -> Result<Reply, String> {
        self.commit(group, replica::Body::Open)?.ok();
        let session = SessionId(self.group(group).applied().0);
        let request = RequestId(1);
        self.commit(group, replica::Body::InSession { session, request, low: request, command })
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn answers(&mut self, group: usize) -> Vec<Reply> {
        let queries = Vec::from_iter(
            self.queries.iter().flat_map(|query| KEYS[1..].iter().map(|key| with_key(key, query))),
        );
        queries.iter().map(|query| self.group(group).query(query)).collect()
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn hand_over(
        &mut self,
        plan: &Plan,
        commands: &mut Vec<Bytes>,
        random: &mut Random,
    ) -> Result<(), String> {
        let mut process = HandOver::new(plan.clone(), Layout::Range, STEP);
        let source = usize::from(plan.is_merge);
        let mut reply = Progress::Done;
        let mut before = Vec::new();
        loop {
            // A merge is refused while both regions have messages that wait. Those of the source
            // stay, and move with their keys.
            if plan.is_merge {
                self.acknowledge_messages(0)?;
            }
            let next = process.step(Time::ZERO, self.group(source), reply);
            assert_holds(check_hand_over(&process, self.group(source).ownership(), &next), &ROOT);
            let (group, step) = match next {
                Next::Send(to, step, _) => {
                    (if to == plan.source { source } else { 1 - source }, step)
                }
                Next::Wait => unreachable!("no key is locked"),
                Next::Ended(result) => return result,
            };
            if step.action == Action::Release {
                before = self.answers(source);
            }
            let encoded =
                self.apply(group, step.to_request())?.map_err(|error| error.to_string())?;
            reply = from_compact(&encoded, "reply").map_err(|error| error.to_string())?;
            if matches!(step.action, Action::Activate(_)) && self.answers(group) != before {
                return Err(
                    "a query has another answer after its key has moved; encode all fields \
                            that queries read"
                        .to_owned(),
                );
            }
            for _ in 0..random.below(6) {
                let key = random.pick(&KEYS).expect("there are keys");
                let owner = self.groups.iter().position(|replica| {
                    replica
                        .ownership()
                        .is_some_and(|ownership| ownership.check(key.as_bytes(), true).is_ok())
                });
                if let Some(owner) = owner
                    && let Some(command) = commands.pop()
                {
                    self.apply(owner, with_key(key, &command).into())?.ok();
                    self.apply(owner, EffectCommand::Fire { behind: None }.to_request())?.ok();
                }
            }
        }
    }

    /// Empties the outbox of a group, as if its messages had arrived.
    fn acknowledge_messages(&mut self, group: usize) -> Result<(), String> {
        let outbox = self.group(group).effects().outbox();
        let revisions = Vec::from_iter(outbox.iter().map(|message| message.revision()));
        if !revisions.is_empty() {
            self.apply(group, EffectCommand::Acknowledge(revisions).to_request())?.ok();
        }
        Ok(())
    }
}
