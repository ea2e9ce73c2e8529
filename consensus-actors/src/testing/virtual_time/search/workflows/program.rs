//! A workflow that plays any script of operations, and the outside world that checks its steps.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use consensus_actors::{
    Family, Result, Storage,
    effects::Target,
    prelude::*,
    saga::Sagas,
    workflow::{Ending, Flow, Limits, Question, Run, Signal, Start, Step, StepCx, Stop, Workflow},
};
use consensus_core::WallTime;
use tokio::{sync::Notify, time::sleep};

use crate::{
    base::sync::lock,
    testing::virtual_time::search::program::{Errand, Release, SharedOutside},
};

pub(super) const SCRIPTS: &str = "scripts";
pub(super) const STEPS_AT_ONCE: usize = 4;
pub(super) const NUDGE: Signal<u64> = Signal::named("nudge");
/// A run answers with the number of signals that it has received.
pub(super) const COUNT: Question<u64, (u64, u64)> = Question::named("count");
const OFFER: Signal<Offer> = Signal::named("offer");

/// This bit keeps the errands of runs apart from those of other callers.
const OF_A_RUN: u64 = 1 << 40;

#[derive(Serialize, Deserialize, Deterministic)]
struct Offer {
    cents: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, Deterministic)]
pub(super) enum Move {
    Step,
    /// A step of another name, which hangs for as long as the test wants.
    HangingStep,
    ConcurrentSteps,
    Call,
    Transaction,
    /// A transaction that is refused half of the time.
    ShakyTransaction,
    Saga,
    Sleep,
    Receive {
        limit_ms: u64,
    },
    ReceiveOffer,
    /// Waits again and again, until there is a signal.
    Poll,
    /// Starts another run, which has one step.
    Child,
    /// Does the same in a transaction.
    ChildInTransaction,
    /// Waits for three children: one works, one waits and has a child of its own, and one fails.
    Children,
    /// Waits for a child with one step.
    OneChild,
    /// Waits for a signal, a question or a time.
    Select,
    Fail,
    Restart,
    /// Restarts after each short sleep, until three seconds after the first one. A restored run has
    /// less of that time left.
    QuietRounds,
}

#[derive(Clone, Default, Serialize, Deserialize, Deterministic)]
pub(super) struct Script {
    moves: Vec<Move>,
    first_move: u32,
    diary: Diary,
    quiet_until: Option<WallTime>,
}

/// What a run believes to have done.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Deterministic)]
pub(super) struct Diary {
    pub(super) steps: Vec<String>,
    pub(super) notes: Vec<String>,
    pub(super) signals: Vec<u64>,
    pub(super) is_cancelled: bool,
    /// The move whose steps may or may not have had an attempt.
    pub(super) interrupted: Option<String>,
    /// What it has heard of each child: the digest of its output, or `None` after a failure.
    pub(super) children: Vec<(String, Option<u64>)>,
    /// The value and the answer of each question.
    pub(super) answers: Vec<(u64, u64)>,
    last_result: u64,
}

impl Diary {
    pub(super) fn digest(&self) -> u64 {
        twox_hash::XxHash3_64::oneshot(format!("{self:?}").as_bytes())
    }
}

impl Script {
    pub(super) fn of(moves: &[Move]) -> Self {
        Self { moves: moves.to_vec(), ..Self::default() }
    }
}

/// Lists the calls and transactions of the run with the same key.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, outbox)]
pub(super) struct Till {
    notes: Vec<String>,
}

#[replicated(pub(super))]
impl Till {
    #[command(tx)]
    fn note(&mut self, note: String) {
        self.notes.push(note);
    }

    #[command(tx)]
    fn check_luck(&mut self, is_shaky: bool, cx: &mut Cx) -> Result<(), ()> {
        if is_shaky && cx.time().0.is_multiple_of(2) { Err(()) } else { Ok(()) }
    }

    #[command]
    fn launch(&mut self, cx: &mut Cx<Self>) {
        let scripts = Target::<Run<Script>>::named(SCRIPTS);
        cx.send(scripts.at(cx.key()), Start(Script::of(&[Move::HangingStep])));
    }

    #[command]
    fn launch_soon(&mut self, cx: &mut Cx<Self>) {
        cx.schedule("launch", cx.time() + Duration::from_secs(5), till::Launch {});
    }

    #[command]
    fn nudge_often(&mut self, first: u64, count: u64, cx: &mut Cx<Self>) {
        for number in first..first + count {
            cx.send(Target::<Run<Script>>::named(SCRIPTS).at(cx.key()), NUDGE.with(number));
        }
    }

    #[query]
    fn notes(&self) -> Vec<String> {
        self.notes.clone()
    }
}

/// The system that steps call.
#[derive(Default)]
pub(in crate::testing::virtual_time::search) struct Stage {
    pub(super) attempts: u64,
    /// The idempotency key of each step.
    pub(super) keys: BTreeMap<String, String>,
    /// For each step, the result of the step before it.
    pub(super) earlier_results: BTreeMap<String, u64>,
    pub(super) hangs: bool,
    pub(super) is_flaky: bool,
    pub(super) is_down: bool,
    /// Whether a careless release has renamed the steps.
    pub(super) are_steps_renamed: bool,
    /// Is notified when a call or transaction has taken effect, before its result is recorded.
    pub(super) noted: Arc<Notify>,
    /// Runs once, after a transaction and before its result is reported.
    pub(super) after_transaction: Option<Box<dyn FnOnce() + Send>>,
}

impl Stage {
    /// Checks an attempt, and returns a result that no other attempt has.
    fn begin_attempt(&mut self, id: &str, key: &str, earlier_result: u64) -> u64 {
        let is_shared = self.keys.iter().any(|(other, known)| known == key && other != id);
        assert!(!is_shared, "{id} has the idempotency key of another step");
        let first_key = self.keys.entry(id.to_owned()).or_insert_with(|| key.to_owned());
        assert_eq!(first_key, key, "{id} has two idempotency keys");
        let first_result = self.earlier_results.entry(id.to_owned()).or_insert(earlier_result);
        assert_eq!(*first_result, earlier_result, "{id} has built on a result that was lost");
        self.attempts += 1;
        self.attempts
    }
}

#[derive(Clone)]
pub(in crate::testing::virtual_time::search) struct Theatre {
    pub(super) scripts: Family<Run<Script>>,
    pub(super) tills: Family<Till>,
    pub(super) sagas: Sagas,
    outside: SharedOutside,
}

impl Theatre {
    pub(in crate::testing::virtual_time::search) async fn host(
        node: &Node,
        release: Release,
        sagas: Sagas,
        outside: SharedOutside,
    ) -> Result<Self> {
        let storage = if release.is_on_disk { Storage::Disk } else { Storage::Memory };
        let scripts = node.family(SCRIPTS).storage(storage).await?;
        let theatre = Self { scripts, tills: node.family("tills").await?, sagas, outside };
        node.workflow(&theatre.scripts, theatre.clone())?;
        Ok(theatre)
    }

    async fn attempt(
        &self,
        step: StepCx,
        id: &str,
        earlier_result: u64,
        may_hang: bool,
    ) -> Result<u64> {
        let result = lock(&self.outside).stage.begin_attempt(id, step.key(), earlier_result);
        while may_hang && lock(&self.outside).stage.hangs {
            sleep(Duration::from_millis(50)).await;
        }
        if may_hang && lock(&self.outside).stage.is_down {
            return Err(Error::application("the service is down"));
        }
        if lock(&self.outside).stage.is_flaky {
            // A slow attempt may overlap with one of the next leader.
            sleep(Duration::from_millis(result % 4 * 200)).await;
            if result.is_multiple_of(5) && step.attempt() < 4 {
                return Err(Error::application("the answer is lost"));
            }
        }
        Ok(result)
    }

    async fn play(
        &self,
        flow: &mut Flow,
        next: Move,
        id: String,
        diary: &mut Diary,
    ) -> Result<(), Stop> {
        let earlier = diary.last_result;
        let till = self.tills.at(flow.key());
        match next {
            Move::Step | Move::HangingStep => {
                let may_hang = matches!(next, Move::HangingStep);
                let name = match lock(&self.outside).stage.are_steps_renamed {
                    true => "renamed",
                    false if may_hang => "hanging",
                    false => "plain",
                };
                let code = async |step| self.attempt(step, &id, earlier, may_hang).await;
                diary.last_result = flow.step(name, code).await?;
                diary.steps.push(id);
            }
            Move::ConcurrentSteps => {
                let ids = ["a", "b", "c"].map(|part| format!("{id}{part}"));
                let steps = ids.iter().map(|id| {
                    Step::new("wide", async move |step| self.attempt(step, id, earlier, true).await)
                });
                diary.last_result = flow.all(steps).await?.into_iter().sum::<Result<_, _>>()?;
                diary.steps.extend(ids);
            }
            Move::Call => {
                flow.call("note", till.note(id.clone())).await?;
                lock(&self.outside).stage.noted.notify_one();
                diary.notes.push(id);
            }
            Move::Transaction | Move::ShakyTransaction => {
                let check = till.check_luck(matches!(next, Move::ShakyTransaction));
                let transaction = self.tills.transaction().call(till.note(id.clone())).call(check);
                if flow.transaction("book", transaction).await?.is_ok() {
                    let after_transaction = lock(&self.outside).stage.after_transaction.take();
                    if let Some(act) = after_transaction {
                        act();
                    }
                    lock(&self.outside).stage.noted.notify_one();
                    diary.notes.push(id);
                }
            }
            Move::Saga => {
                let id = earlier | OF_A_RUN;
                flow.saga("errand", &self.sagas, Errand { id }).await?;
                assert!(lock(&self.outside).errands.contains(&id), "the saga has not run");
            }
            Move::Sleep => {
                let before = flow.time();
                flow.sleep_until(before + Duration::from_secs(1)).await?;
                assert!(flow.time().since(before).as_secs() >= 1, "a sleep ends early");
            }
            Move::Receive { limit_ms } => {
                let limit = Duration::from_millis(limit_ms);
                diary.signals.extend(flow.receive(NUDGE).within(limit).await?);
            }
            Move::ReceiveOffer => diary.signals.push(flow.receive(OFFER).await?.cents),
            Move::Poll => while flow.receive(NUDGE).within("2s").await?.is_none() {},
            Move::Child => {
                let start = self.scripts.at("child").start(Script::of(&[Move::Step]));
                flow.call("child", start).await?.map_err(Stop::failed)?;
            }
            Move::ChildInTransaction => {
                let start = self.scripts.at("twin").start(Script::of(&[Move::Step]));
                let transaction = self.scripts.transaction().call(start);
                flow.transaction("twin", transaction).await?.map_err(Stop::failed)?;
            }
            Move::Children | Move::OneChild => self.raise_children(flow, next, &id, diary).await?,
            Move::Select => {
                let select = flow.select().signal(NUDGE, |number| Some((number, None)));
                let select = select.signal(COUNT, |(number, asker)| Some((number, Some(asker))));
                match select.after("1500ms", None).await? {
                    Some((number, Some(asker))) => {
                        diary.answers.push((number, diary.signals.len() as u64));
                        flow.answer(asker, (number, diary.signals.len() as u64));
                    }
                    Some((number, None)) => diary.signals.push(number),
                    None => {}
                }
            }
            Move::Fail => return Err(Stop::failed("it must fail")),
            Move::QuietRounds => flow.sleep("300ms").await?,
            Move::Restart => unreachable!("`run` restarts"),
        }
        Ok(())
    }

    async fn raise_children(
        &self,
        flow: &mut Flow,
        next: Move,
        id: &str,
        diary: &mut Diary,
    ) -> Result<(), Stop> {
        let scripts: &[&[Move]] = match next {
            Move::OneChild => &[&[Move::Step]],
            _ => &[&[Move::Step, Move::Call], &[Move::Select, Move::OneChild], &[Move::Fail]],
        };
        // The steps of a run are those whose ids begin with its key and a slash.
        let (key, number) = id.rsplit_once('/').expect("it is the id of a move");
        let keys =
            Vec::from_iter((0..scripts.len()).map(|child| format!("{key}-{number}.{child}")));
        let children = keys.iter().zip(scripts.iter().map(|moves| Script::of(moves)));
        let endings = flow.children("children", &self.scripts, children).await?;
        for (key, ending) in keys.into_iter().zip(endings) {
            let digest = match ending {
                Ending::Completed(diary) => Some(diary.digest()),
                Ending::Failed(reason) if reason == "it must fail" => None,
                other => return Err(Stop::failed(format!("{key} has ended as {other:?}"))),
            };
            diary.children.push((key, digest));
        }
        Ok(())
    }
}

impl Workflow for Script {
    type Output = Diary;
    type Services = Theatre;
    const BACKLOG_MAX: usize = 12;

    fn limits(_: &str) -> Limits {
        Limits::at_once(STEPS_AT_ONCE)
    }

    async fn run(&self, flow: &mut Flow, theatre: &Theatre) -> Result<Diary, Stop> {
        let mut diary = self.diary.clone();
        for (number, next) in (0..).zip(&self.moves).skip(self.first_move as usize) {
            if matches!(next, Move::Restart) {
                return flow.restart(Self { first_move: number + 1, diary, ..self.clone() }).await;
            }
            let id = format!("{}/{number}", flow.key());
            match theatre.play(flow, *next, id.clone(), &mut diary).await {
                Err(Stop::Cancelled) => diary.is_cancelled = true,
                Err(Stop::Interrupted { .. }) => diary.interrupted = Some(id.clone()),
                result => result?,
            }
            if diary.is_cancelled || diary.interrupted.is_some() {
                let clean_up = async |flow: &mut Flow| {
                    theatre.play(flow, Move::Call, format!("{id} cleaned"), &mut diary).await
                };
                flow.uncancellable(clean_up).await?;
                break;
            }
            flow.show(&number);
            let quiet_until =
                self.quiet_until.unwrap_or_else(|| flow.time() + Duration::from_secs(3));
            if matches!(next, Move::QuietRounds) && flow.time() < quiet_until {
                let quiet_until = Some(quiet_until);
                let next_round = Self { first_move: number, diary, quiet_until, ..self.clone() };
                return flow.restart(next_round).await;
            }
        }
        Ok(diary)
    }
}
