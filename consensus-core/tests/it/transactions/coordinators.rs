//! Which effects a coordinator requests, and when.

use consensus_core::transaction::{Coordinator, Decision, Effect, Event, Role, Verdict, Vote};

const COMMIT: Decision = Decision::Commit;
const ABORT: Decision = Decision::Abort;

/// A coordinator whose participants are the test.
struct Script(Coordinator);

impl Script {
    /// Starts a transaction. It must request these effects first.
    fn start(roles: &[Role], first: &[Effect]) -> Self {
        Self::start_with(roles, false, false, first)
    }

    fn start_with(roles: &[Role], is_ordered: bool, is_keyed: bool, first: &[Effect]) -> Self {
        let mut out = Vec::new();
        let coordinator = Coordinator::start(roles.to_vec(), is_ordered, is_keyed, &mut out);
        assert_eq!(out, first);
        Self(coordinator)
    }

    /// Passes an event to the coordinator, which must request these effects.
    fn on(&mut self, event: Event, effects: &[Effect]) {
        let mut out = Vec::new();
        self.0.on_event(event, &mut out);
        assert_eq!(out, effects, "after {event:?}");
    }
}

fn prepare(participant: usize, waits: bool) -> Effect {
    Effect::Prepare { participant, waits }
}

fn yes(participant: usize) -> Event {
    Event::Voted(participant, Vote::Yes)
}

const TWO: [Role; 3] = [Role::Group, Role::Group, Role::Home];
const TWO_AT_ONCE: [Effect; 2] = [
    Effect::Prepare { participant: 0, waits: false },
    Effect::Prepare { participant: 1, waits: false },
];

// Goal: participants are told to commit only when the home has stored the decision (TPC-P01).
#[test]
fn participants_commit_after_the_decision_is_stored() {
    let mut script = Script::start(&TWO, &TWO_AT_ONCE);
    script.on(yes(1), &[]);
    script.on(yes(0), &[Effect::Commit]);
    let finish = [Effect::Finish(0, COMMIT), Effect::Finish(1, COMMIT)];
    let committed = Effect::Answer(Verdict::Committed);
    script.on(Event::Decided(Vote::Yes), &[committed, finish[0], finish[1]]);
}

// Goal: a vote that arrives twice counts once (TPC-P05).
#[test]
fn each_participant_votes_once() {
    let roles = [Role::Group, Role::Group];
    let mut script = Script::start(&roles, &TWO_AT_ONCE);
    script.on(yes(0), &[]);
    script.on(yes(0), &[]);
    script.on(yes(1), &[Effect::Commit]);
}

// Goal: the home is told to forget the decision when all participants have carried it out
// (TPC-P04).
#[test]
fn decision_is_forgotten_after_all_answers() {
    let mut script = Script::start(&TWO, &TWO_AT_ONCE);
    script.on(yes(0), &[]);
    script.on(yes(1), &[Effect::Commit]);
    let finish = [Effect::Finish(0, COMMIT), Effect::Finish(1, COMMIT)];
    let committed = Effect::Answer(Verdict::Committed);
    script.on(Event::Decided(Vote::Yes), &[committed, finish[0], finish[1]]);
    script.on(Event::Finished(1), &[]);
    script.on(Event::Finished(1), &[]);
    assert!(!script.0.is_done());
    script.on(Event::Finished(0), &[Effect::Forget]);
    assert!(script.0.is_done());
}

// Goal: a vote that arrives after the decision to abort changes nothing. The participant is told to
// abort again, because it may have prepared its branch after the first message (scenario 41).
#[test]
fn late_vote_changes_nothing() {
    let mut script = Script::start(&TWO, &TWO_AT_ONCE);
    let conflict = Effect::Answer(Verdict::Conflict);
    script.on(Event::Voted(0, Vote::Conflict), &[conflict, Effect::Finish(1, ABORT)]);
    assert!(!script.0.is_done(), "the other participant has not answered");
    script.on(yes(1), &[Effect::Finish(1, ABORT)]);
    script.on(yes(0), &[]);
    assert!(script.0.is_done());
}

// Goal: if the answer to the request to commit is lost and the home has no record, the caller is
// told that the result is unknown. The home keeps no record if there are no other participants, and
// it forgets the record when its leader has finished the transaction.
#[test]
fn transaction_without_a_record_may_be_committed() {
    let unknown = Effect::Answer(Verdict::Unknown);
    let mut script = Script::start(&[Role::Home], &[Effect::Commit]);
    script.on(Event::Decided(Vote::Lost), &[unknown]);
    assert!(script.0.is_done());

    let mut script = Script::start(&[Role::Group, Role::Home], &[prepare(0, true)]);
    script.on(yes(0), &[Effect::Commit]);
    script.on(Event::Decided(Vote::Lost), &[Effect::Resolve]);
    script.on(Event::Resolved(ABORT), &[unknown, Effect::Finish(0, ABORT)]);
    assert!(script.0.is_done());
}

// Goal: a coordinator that has lost the decision learns it from the home.
#[test]
fn lost_decision_is_resolved() {
    let mut script = Script::start(&[Role::Group, Role::Home], &[prepare(0, true)]);
    script.on(yes(0), &[Effect::Commit]);
    script.on(Event::Decided(Vote::Lost), &[Effect::Resolve]);
    let committed = Effect::Answer(Verdict::CommittedWithoutReplies);
    script.on(Event::Resolved(COMMIT), &[committed, Effect::Finish(0, COMMIT)]);
}

// Goal: reads are checked when everything else is locked, also what the home changes. So there is a
// moment at which all reads are valid and all locks are held.
#[test]
fn home_is_locked_before_reads_are_checked() {
    let roles = [Role::Reader, Role::Group, Role::Home];
    let mut script = Script::start(&roles, &[Effect::Read(0)]);
    script.on(yes(0), &[prepare(1, true)]);
    script.on(yes(1), &[prepare(2, true)]);
    script.on(yes(2), &[Effect::Check(0)]);
    script.on(Event::Checked(0, true), &[Effect::Commit]);
}

// Goal: a transaction whose reads have changed is aborted, and its home unlocked (TPC-P08).
#[test]
fn reads_are_checked_before_the_decision() {
    let mut script = Script::start(&[Role::Reader, Role::Home], &[Effect::Read(0)]);
    script.on(yes(0), &[prepare(1, true)]);
    script.on(yes(1), &[Effect::Check(0)]);
    let conflict = Effect::Answer(Verdict::Conflict);
    script.on(Event::Checked(0, false), &[conflict, Effect::Finish(1, ABORT)]);

    let mut script =
        Script::start(&[Role::Reader, Role::Reader], &[Effect::Read(0), Effect::Read(1)]);
    script.on(yes(0), &[]);
    script.on(yes(1), &[Effect::Check(0), Effect::Check(1)]);
    script.on(Event::Checked(1, true), &[]);
    script.on(Event::Checked(0, true), &[Effect::Answer(Verdict::Committed)]);
    assert!(script.0.is_done());
}

// Goal: a transaction that is repeated after a conflict locks one participant after the other, and
// waits for each. Services always come first, and always wait. So transactions never wait for each
// other in a cycle.
#[test]
fn locks_are_taken_in_order_after_a_conflict() {
    let roles = [Role::Service, Role::Group, Role::Group, Role::Home];
    let mut script = Script::start_with(&roles, false, false, &[prepare(0, true)]);
    script.on(yes(0), &[prepare(1, false), prepare(2, false)]);
    let mut script = Script::start_with(&roles, true, false, &[prepare(0, true)]);
    script.on(yes(0), &[prepare(1, true)]);
    script.on(yes(1), &[prepare(2, true)]);
    script.on(yes(2), &[Effect::Commit]);
}

// Goal: a transaction does not wait at its home while it holds the lock of a later group.
#[test]
fn commit_waits_only_at_the_last_group() {
    assert!(Script::start(&[Role::Group, Role::Home], &[prepare(0, true)]).0.may_commit_wait());
    assert!(!Script::start(&[Role::Home, Role::Group], &[prepare(1, true)]).0.may_commit_wait());
}

// Goal: each attempt with an idempotency key is announced to the home, also if there is no other
// participant. Without changes there is no home and nothing to announce.
#[test]
fn attempt_with_a_key_is_announced() {
    let mut script = Script::start_with(&[Role::Home], false, true, &[Effect::Begin]);
    script.on(Event::Begun, &[Effect::Commit]);
    script.on(Event::Begun, &[]);
    Script::start_with(&[Role::Reader], false, true, &[Effect::Read(0)]);
}

// Goal: at its deadline a transaction is aborted, unless the home was asked to commit. Then the
// caller is told that the result is unknown, and the coordinator continues.
#[test]
fn deadline_aborts_before_the_request_to_commit_only() {
    let mut script = Script::start(&TWO, &TWO_AT_ONCE);
    script.on(yes(0), &[]);
    let late = Effect::Answer(Verdict::TimedOut(Some(1)));
    script.on(Event::Deadline, &[late, Effect::Finish(0, ABORT), Effect::Finish(1, ABORT)]);
    script.on(Event::Voted(1, Vote::Lost), &[Effect::Finish(1, ABORT)]);
    assert!(script.0.is_done());

    let mut script = Script::start(&[Role::Group, Role::Home], &[prepare(0, true)]);
    script.on(yes(0), &[Effect::Commit]);
    script.on(Event::Deadline, &[Effect::Answer(Verdict::Unknown)]);
    script.on(Event::Decided(Vote::Yes), &[Effect::Finish(0, COMMIT)]);
    script.on(Event::Finished(0), &[Effect::Forget]);
}

// Goal: a transaction that was too late for a participant or for the home is reported as expired.
#[test]
fn expired_transaction_is_reported() {
    let expired = Effect::Answer(Verdict::Expired);
    let mut script = Script::start(&[Role::Group, Role::Home], &[prepare(0, true)]);
    script.on(Event::Voted(0, Vote::Expired), &[expired]);
    let mut script = Script::start(&[Role::Group, Role::Home], &[prepare(0, true)]);
    script.on(yes(0), &[Effect::Commit]);
    script.on(Event::Decided(Vote::Expired), &[expired, Effect::Finish(0, ABORT)]);
}
