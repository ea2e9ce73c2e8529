//! Tests with executors that are suspended after any write, and continue after others have taken
//! over.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Cx, GroupId, Index, StateMachine, Time, WallTime,
    saga::{
        Age, AppendError, AttemptOutcome, Class, CoordinatorId, Entry, Epoch, Graph, Op, Order,
        Parent, Place, Record, Retry, SagaId, Seq, Step, StepId,
    },
};
use serde::{Deserialize, Serialize};

use super::{
    BoxFuture, Guard, Guarded, Request, SagaCx, SagaDefinition, StepOutcome, Undo,
    cx::Common,
    definition::Definitions,
    executor::{Attempt, Claim, ExecutorState},
    lock_keys::LockKeys,
    store::{
        ACTIVE_MAX, Answer, Begin, Claimed, Command, Ending, Fact, News, Note, OperatorCommand,
        Query, Refusal, Reply, SagaStore, Standing, random_id,
    },
};
use crate::{base::sync::lock, testing::virtual_time::Inspect};

mod ages;
mod many;
mod start_keys;

const SAGA: SagaId = SagaId(7);

/// The moment at which an executor is suspended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SuspendedBefore {
    /// Before it learns that its last write is durable.
    Confirmation,
    /// Before it sends the requests that depend on that write.
    Calls,
    /// Before it writes the outcomes of those requests.
    Write,
}

/// After how many writes an executor is suspended, and at which moment.
type Pause = (usize, SuspendedBefore);

/// The executor is never suspended.
const NO_PAUSE: Pause = (usize::MAX, SuspendedBefore::Confirmation);

/// A participant that counts how often each step was carried out and undone.
#[derive(Clone, Debug, Default)]
struct Purse {
    guard: Guard,
    taken: BTreeMap<StepId, u32>,
    put_back: BTreeMap<StepId, u32>,
}

impl Purse {
    fn take(&mut self, of: Request, refuses: bool) -> Guarded<u16> {
        let Self { guard, taken, .. } = self;
        guard.act(of, || {
            if refuses {
                return Err("no");
            }
            *taken.entry(of.key.step).or_default() += 1;
            Ok(of.key.step.0)
        })
    }

    fn put_back(&mut self, of: Request) -> Guarded<()> {
        let Self { guard, put_back, .. } = self;
        guard.undo(of, |step: u16| {
            *put_back.entry(StepId(step)).or_default() += 1;
            Ok::<_, &str>(())
        })
    }
}

/// A saga of three steps, of which the last may be refused.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Three {
    refused: bool,
}

impl SagaDefinition for Three {
    type Output = u16;

    fn graph() -> Graph {
        let step = |name: &str, class, after: &[u16]| Step {
            name: name.to_owned(),
            class,
            after: after.iter().copied().map(StepId).collect(),
            timeout: Duration::from_secs(1),
            retry: Retry::default(),
        };
        let steps = vec![
            step("a", Class::Compensatable, &[]),
            step("b", Class::Compensatable, &[0]),
            step("c", Class::Pivot, &[]),
        ];
        Graph::new(("three", 1), None, steps).unwrap()
    }

    fn act<'a>(&'a self, step: StepId, cx: &'a SagaCx) -> BoxFuture<'a, StepOutcome<Bytes>> {
        let purse = cx.get::<Arc<Mutex<Purse>>>();
        let reply = lock(purse).take(cx.request(), self.refused && step == StepId(2));
        Box::pin(async { StepOutcome::<u16>::from(reply).encoded() })
    }

    fn undo<'a>(&'a self, _: StepId, cx: &'a SagaCx, _: Option<Bytes>) -> BoxFuture<'a, Undo> {
        let reply = lock(cx.get::<Arc<Mutex<Purse>>>()).put_back(cx.request());
        Box::pin(async { reply.into() })
    }
}

/// The store, and the data that executors need.
struct Setup {
    store: SagaStore,
    /// The version of the state machine in the group.
    version: u32,
    index: u64,
    now: Time,
    purse: Arc<Mutex<Purse>>,
    definitions: Arc<Definitions>,
    common: Arc<Common>,
    runtime: tokio::runtime::Runtime,
}

impl Setup {
    fn new(knows: bool) -> Self {
        let purse = Arc::<Mutex<Purse>>::default();
        let mut definitions = Definitions::default();
        let mut common = Common::default();
        if knows {
            definitions.add::<Three>().unwrap();
            definitions.add::<many::Stubborn>().unwrap();
        }
        common.add(Arc::clone(&purse));
        Self {
            store: SagaStore::default(),
            version: 1,
            index: 0,
            now: Time::ZERO,
            purse,
            definitions: Arc::new(definitions),
            common: Arc::new(common),
            runtime: tokio::runtime::Builder::new_current_thread().build().unwrap(),
        }
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.index += 1;
        let cx = Cx::new(GroupId::named("sagas"), Index(self.index), WallTime(0));
        let mut cx = cx.with_version(self.version);
        self.store.apply(&mut cx, command)
    }

    fn begin(&mut self, saga: SagaId, refused: bool) -> Reply {
        self.begin_with(saga, &Three { refused })
    }

    fn begin_with<S: SagaDefinition>(&mut self, saga: SagaId, input: &S) -> Reply {
        let definition = S::graph().to_string();
        let digest = S::graph().digest();
        let input = crate::group::calls::encoding::encode(input).unwrap();
        self.apply(Command::Begin(
            saga,
            Begin { definition, digest, input, holds: LockKeys::nothing(), parent: None },
        ))
    }

    fn write(&mut self, epoch: Epoch, facts: Vec<Fact>) -> Result<(), AppendError> {
        match self.apply(Command::Write { epoch, facts }) {
            Reply::Written(written) => written,
            other => panic!("{other:?}"),
        }
    }

    fn logs(&self) -> BTreeMap<SagaId, (Place, Vec<Entry>)> {
        let mut logs: BTreeMap<SagaId, (Place, Vec<Entry>)> = BTreeMap::new();
        let mut from = (SagaId(0), Seq(1));
        loop {
            let query = Query::Records { from, only: false };
            let Answer::Records(records) = self.store.answer(query) else { panic!("records") };
            let Some((saga, _, last)) = records.last() else { return logs };
            from = (*saga, last.seq.next());
            for (saga, place, entry) in records {
                logs.entry(saga).or_insert_with(|| (place, Vec::new())).1.push(entry);
            }
        }
    }

    fn claimed(&mut self) -> Claimed {
        match self.apply(Command::Claim(CoordinatorId(1))) {
            Reply::Claimed(claimed) => claimed,
            other => panic!("{other:?}"),
        }
    }

    fn claim(&mut self) -> ExecutorState {
        let claimed = self.claimed();
        let shared = (Arc::clone(&self.definitions), Arc::clone(&self.common));
        let claim = Claim { claimed, logs: self.logs() };
        ExecutorState::new(claim, shared, self.now)
    }

    fn news(&self, executor: &mut ExecutorState) -> News {
        let execute = Some(executor.read_position());
        let query = Query::News { sagas: vec![SAGA], wishes: Vec::new(), execute };
        let Answer::News(news) = self.store.answer(query) else { panic!("news") };
        news
    }

    fn run(&self, attempt: Attempt) -> AttemptOutcome {
        let Attempt { registered, input, cx, call } = attempt;
        self.runtime.block_on(registered.run(input, cx, call.output))
    }

    /// Carries out requests, and passes their outcomes to the executor.
    fn serve(&self, attempts: Vec<Attempt>, executor: &mut ExecutorState) {
        for attempt in attempts {
            let call = attempt.call.clone();
            executor.handle_reply(&call, self.run(attempt), self.now);
        }
    }

    fn standing(&self, saga: SagaId) -> Standing {
        match self.store.answer(Query::Look(saga)) {
            Answer::Row(Some(row)) => row.standing,
            other => panic!("{saga:?}: {other:?}"),
        }
    }

    /// Runs an executor until it has nothing left to do.
    fn finish(&mut self, executor: &mut ExecutorState) {
        assert!(!self.run_executor(executor, NO_PAUSE).0);
    }

    /// Runs an executor for at most this number of writes. Returns whether it reached that number,
    /// and the requests that it was about to send.
    fn run_executor(
        &mut self,
        executor: &mut ExecutorState,
        (writes, when): Pause,
    ) -> (bool, Vec<Attempt>) {
        let mut done = 0;
        loop {
            self.now = self.now + Duration::from_millis(10);
            let news = self.news(executor);
            executor.handle_news(&news, self.now);
            let attempts = executor.take_attempts();
            let Some(facts) = executor.next_write() else {
                if attempts.is_empty() && executor.due().is_none() {
                    return (false, attempts);
                }
                self.serve(attempts, executor);
                executor.tick(self.now);
                continue;
            };
            if done == writes {
                return (true, attempts);
            }
            done += 1;
            assert_eq!(self.write(executor.epoch, facts), Ok(()));
            if done == writes && when == SuspendedBefore::Confirmation {
                return (true, attempts);
            }
            executor.handle_written(self.now);
            if done == writes && when == SuspendedBefore::Calls {
                return (true, executor.take_attempts());
            }
            self.serve(attempts, executor);
        }
    }
}

fn completed() -> Ending {
    Ending::Completed(crate::group::calls::encoding::encode(&2_u16).unwrap())
}

// Goal: wherever an executor is suspended, the next one brings its saga to an end, with each effect
// once. When the first one continues, participants refuse its requests and the store refuses its
// writes.
// Method: the executor is suspended after each of its writes, at three moments, and so is the next
// one.
#[test]
fn suspended_executor_is_refused_after_it_was_replaced() {
    let whens = [SuspendedBefore::Confirmation, SuspendedBefore::Calls, SuspendedBefore::Write];
    let pauses = (0..14).flat_map(|writes| whens.map(|when| (writes, when)));
    let mut refusals = 0;
    let twice = pauses.clone().flat_map(|first| pauses.clone().map(move |second| (first, second)));
    let cases = twice.flat_map(|(first, second)| [(false, first, second), (true, first, second)]);
    for (refused, first, second) in cases {
        let mut setup = Setup::new(true);
        assert_eq!(setup.begin(SAGA, refused), Reply::Begun(Ok(())));
        let mut executors = Vec::new();
        for pause in [first, second, NO_PAUSE] {
            let mut executor = setup.claim();
            let (is_paused, attempts) = setup.run_executor(&mut executor, pause);
            assert!(pause != NO_PAUSE || !is_paused);
            executors.push((is_paused, executor, attempts));
        }
        let ending = setup.standing(SAGA);
        let failed = Some("c".to_owned());
        let cause = "no".to_owned();
        let undone = Ending::Compensated { failed, cause };
        assert_eq!(ending, Standing::Ended(if refused { undone } else { completed() }));
        let once = |steps: u16| (0..steps).map(|step| (StepId(step), 1)).collect();
        let purse = lock(&setup.purse).clone();
        assert_eq!(purse.taken, once(if refused { 2 } else { 3 }), "{first:?} {second:?}");
        assert_eq!(purse.put_back, once(if refused { 2 } else { 0 }), "{first:?} {second:?}");

        let latest = executors.last().unwrap().1.epoch;
        for (is_paused, mut executor, attempts) in executors.into_iter().take(2) {
            let epoch = executor.epoch;
            assert!(epoch < latest);
            for attempt in attempts {
                let call = attempt.call.clone();
                assert_eq!(setup.run(attempt), AttemptOutcome::Unknown);
                refusals += 1;
                executor.handle_reply(&call, AttemptOutcome::Unknown, setup.now);
            }
            if let Some(facts) = executor.unconfirmed_write().filter(|_| is_paused) {
                assert_eq!(setup.write(epoch, facts), Err(AppendError::Stale(latest)));
            }
        }
        assert_eq!((purse.taken, purse.put_back), {
            let purse = lock(&setup.purse);
            (purse.taken.clone(), purse.put_back.clone())
        });
    }
    assert!(refusals > 0, "some executors had requests to send");
}

// Goal: the coordinator of a group keeps the id of its first claim, whichever node claims later.
// Participants identify the coordinator by that id. A group that is created again gets another id.
#[test]
fn a_coordinator_keeps_the_id_of_its_first_claim() {
    let mut setup = Setup::new(true);
    for (drawn, epoch) in [(7, 1), (8, 2)] {
        let reply = setup.apply(Command::Claim(CoordinatorId(drawn)));
        let Reply::Claimed(claimed) = reply else { panic!("it is claimed") };
        assert_eq!((claimed.coordinator, claimed.epoch), (CoordinatorId(7), Epoch(epoch)));
    }
}

// Goal: late news do not start a saga again that has ended since.
// Method: a saga begins between a claim and the reading of the logs. It has ended when the news of
// its start arrive.
#[test]
fn late_news_do_not_restart_an_ended_saga() {
    let mut setup = Setup::new(true);
    let claimed = setup.claimed();
    assert_eq!(setup.begin(SAGA, false), Reply::Begun(Ok(())));
    let shared = (Arc::clone(&setup.definitions), Arc::clone(&setup.common));
    let mut executor = ExecutorState::new(Claim { claimed, logs: setup.logs() }, shared, setup.now);
    let late = setup.news(&mut executor);
    assert_eq!(late.begun.len(), 1);
    while let Some(facts) = executor.next_write() {
        assert_eq!(setup.write(claimed.epoch, facts), Ok(()));
        executor.handle_written(setup.now);
        setup.serve(executor.take_attempts(), &mut executor);
    }
    executor.handle_news(&late, setup.now);
    assert_eq!(executor.next_write(), None);
    assert_eq!(setup.news(&mut executor).told, [(SAGA, Standing::Ended(completed()))]);
}

// Goal: a saga that cannot be continued is stuck. An operator can only abandon it, and it does not
// affect others.
#[test]
fn unregistered_saga_is_stuck() {
    let mut setup = Setup::new(false);
    assert_eq!(setup.begin(SAGA, false), Reply::Begun(Ok(())));
    let mut executor = setup.claim();
    setup.finish(&mut executor);
    let told = setup.news(&mut executor).told;
    assert!(matches!(&told[..], [(SAGA, Standing::Stuck(_))]), "{told:?}");
    for (order, refused) in [(Order::Retry(None), true), (Order::Abandon, false)] {
        let wish = OperatorCommand { saga: SAGA, order, reason: "why".to_owned() };
        let Reply::Wanted(Ok(number)) = setup.apply(Command::Want(wish)) else { panic!("wanted") };
        setup.run_executor(&mut executor, NO_PAUSE);
        let query = Query::News { sagas: Vec::new(), wishes: vec![number], execute: None };
        let Answer::News(news) = setup.store.answer(query) else { panic!("news") };
        assert_eq!(news.granted.len(), 1);
        assert_eq!(news.granted[0].1.is_some(), refused, "{:?}", news.granted);
    }
    assert_eq!(setup.news(&mut executor).told, [(SAGA, Standing::Ended(Ending::Abandoned))]);
}

// Goal: an id starts only one saga, before and after that saga has ended. With another input it is
// refused.
#[test]
fn one_id_starts_one_saga() {
    let mut setup = Setup::new(true);
    for _ in 0..2 {
        assert_eq!(setup.begin(SAGA, false), Reply::Begun(Ok(())));
        assert_eq!(setup.begin(SAGA, true), Reply::Begun(Err(Refusal::Reused)));
        let mut executor = setup.claim();
        setup.finish(&mut executor);
    }
    assert_eq!(lock(&setup.purse).taken.values().sum::<u32>(), 3);
    let bytes = rmp_serde::to_vec_named(&setup.store).unwrap();
    let restored: SagaStore = rmp_serde::from_slice(&bytes).unwrap();
    assert_eq!(rmp_serde::to_vec_named(&restored).unwrap(), bytes);
}

// Goal: the number of sagas under way is limited. Stuck sagas do not count, and a saga that ends
// makes room for another.
#[test]
fn too_many_sagas_are_refused() {
    let mut setup = Setup::new(false);
    let saga = |number: usize| SagaId(number as u128);
    for number in 0..ACTIVE_MAX {
        assert_eq!(setup.begin(saga(number), false), Reply::Begun(Ok(())));
    }
    let busy = Reply::Begun(Err(Refusal::Busy(ACTIVE_MAX)));
    assert_eq!(setup.begin(saga(ACTIVE_MAX), false), busy);
    let epoch = setup.claimed().epoch;
    let note = Note { cause: "why".to_owned(), ..Note::default() };
    let facts = vec![Fact::Stuck(saga(0), Some(note)), Fact::Ended(saga(1), Ending::Abandoned)];
    assert_eq!(setup.write(epoch, facts), Ok(()));
    for number in [ACTIVE_MAX, ACTIVE_MAX + 1] {
        assert_eq!(setup.begin(saga(number), false), Reply::Begun(Ok(())));
    }
    assert_eq!(setup.begin(saga(ACTIVE_MAX + 2), false), busy);
    let facts = vec![Fact::Stuck(saga(0), None)];
    assert_eq!(setup.write(Epoch(epoch.0 - 1), facts), Err(AppendError::Stale(epoch)));
}

// Goal: the total size of the results of ended sagas is limited. The oldest result is removed
// first, and its id can then be used again.
#[test]
fn oldest_results_are_removed_first() {
    let mut setup = Setup::new(false);
    let epoch = setup.claimed().epoch;
    let output = Bytes::from(vec![0; 64 << 10]);
    let look = |setup: &Setup, saga| match setup.store.answer(Query::Look(saga)) {
        Answer::Row(row) => row.map(|row| row.standing),
        other => panic!("{other:?}"),
    };
    for number in 0..=512 {
        let ended = Standing::Ended(Ending::Completed(output.clone()));
        assert!(number == 0 || look(&setup, SagaId(0)) == Some(ended), "{number}");
        assert_eq!(setup.begin(SagaId(number), false), Reply::Begun(Ok(())));
        let ended = Fact::Ended(SagaId(number), Ending::Completed(output.clone()));
        assert_eq!(setup.write(epoch, vec![ended]), Ok(()));
    }
    assert_eq!(look(&setup, SagaId(0)), None);
    assert!(look(&setup, SagaId(1)).is_some());
    assert_eq!(setup.begin(SagaId(0), true), Reply::Begun(Ok(())));
}

// Goal: a guard gives each request one final answer, whether it is repeated, refused, undone or too
// late.
#[test]
fn guard_applies_each_effect_once() {
    let mut purse = Purse::default();
    let request = |step: u16, op, epoch| Request {
        key: super::EffectKey { saga: SAGA, step: StepId(step), op, round: 0 },
        coordinator: CoordinatorId(1),
        epoch: Epoch(epoch),
        age: Age { place: Place(3), oldest: Place(3) },
    };
    let act = request(0, Op::Action, 2);
    let undo = request(0, Op::Undo, 2);
    assert_eq!(purse.take(act, false), Guarded::Done(0));
    assert_eq!(purse.take(act, true), Guarded::Done(0));
    assert_eq!(purse.take(request(0, Op::Action, 1), false), Guarded::Refused);
    assert_eq!(purse.take(undo, false), Guarded::Refused);
    assert_eq!(purse.put_back(act), Guarded::Refused);
    assert_eq!(purse.put_back(undo), Guarded::Done(()));
    assert_eq!(purse.put_back(undo), Guarded::Done(()));
    assert_eq!(purse.take(act, false), Guarded::Refused);

    let act = request(1, Op::Action, 2);
    let undo = request(1, Op::Undo, 2);
    assert_eq!(purse.put_back(undo), Guarded::Done(()));
    assert_eq!(purse.put_back(undo), Guarded::Done(()));
    assert_eq!(purse.take(act, false), Guarded::Refused);

    let act = request(2, Op::Action, 2);
    assert_eq!(purse.take(act, true), Guarded::Rejected("no".to_owned()));
    assert_eq!(purse.take(act, false), Guarded::Rejected("no".to_owned()));
    assert_eq!((purse.taken.len(), purse.put_back.len()), (1, 1));
    assert_eq!(purse.guard.len(), 3);
    let age = Age { place: Place(4), oldest: Place(4) };
    let later = Request { age, ..request(3, Op::Action, 2) };
    assert_eq!(purse.take(later, false), Guarded::Done(3));
    assert_eq!(purse.guard.len(), 1, "what has ended is forgotten");
    assert_eq!(purse.take(request(3, Op::Action, 2), false), Guarded::Refused);
}

impl super::Sagas {
    /// Returns the state of this node's replica, encoded.
    pub(crate) async fn replica(&self) -> Option<Vec<u8>> {
        let store: SagaStore = self.client.addr().send(Inspect::default()).await.ok().flatten()?;
        rmp_serde::to_vec_named(&store).ok()
    }
}
