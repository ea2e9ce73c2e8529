//! Children, questions, limits, retries and schedules as the authors of workflows meet them. The manual
//! quotes this file.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_actors::{
    Family, Result,
    prelude::*,
    workflow::{
        Ending, Flow, Limits, Question, Receipt, Refusal, Run, Schedule, Signal, SignalType,
        Status, Step, StepCx, StepOutcome, Stop, Workflow,
    },
};

const GO: Signal<()> = Signal::named("go");
const DOUBLE: Question<u32, u32> = Question::named("double");

/// The system that steps call.
#[derive(Clone, Default)]
struct Outside(Arc<Mutex<Requests>>);

#[derive(Default)]
struct Requests {
    is_mended: bool,
    /// The name and the idempotency key of each.
    seen: Vec<(&'static str, String)>,
}

impl Outside {
    /// Until it is mended, it rejects or fails the requests with these names.
    fn request(&self, name: &'static str, step: &StepCx) -> StepOutcome<()> {
        let mut requests = self.0.lock().unwrap();
        requests.seen.push((name, step.key().to_owned()));
        match name {
            "rejected" if !requests.is_mended => StepOutcome::Rejected("no".to_owned()),
            "failing" if !requests.is_mended => StepOutcome::unknown("down"),
            _ => StepOutcome::Done(()),
        }
    }

    /// Returns how many requests had a name, and how many different keys they had.
    fn count(&self, name: &str) -> (usize, usize) {
        let requests = self.0.lock().unwrap();
        let keys = requests.seen.iter().filter(|(seen, _)| *seen == name).map(|(_, key)| key);
        (keys.clone().count(), std::collections::BTreeSet::from_iter(keys).len())
    }

    fn mend(&self) {
        self.0.lock().unwrap().is_mended = true;
    }
}

#[derive(Clone)]
struct Plant {
    jobs: Family<Run<Job>>,
    schedules: Family<Run<Schedule<Job>>>,
    outside: Outside,
}

#[derive(Clone, Debug, Serialize, Deserialize, Deterministic)]
enum Job {
    Quick,
    Wait,
    Mail,
    Encode,
    Answer,
    /// Has a good, a rejected and a failing step at once.
    Mixed,
    CleanUp,
    Children(Vec<(String, Self)>),
    /// Has a child that does the same.
    Endless,
}

impl Workflow for Job {
    type Output = ();
    type Services = Plant;
    const SIGNALS: &[SignalType] = &[GO.declared(), DOUBLE.declared()];

    fn limits(name: &str) -> Limits {
        match name {
            "mail" => Limits::at_once(64).per_second(10).each_tenant(4).each_tenant_per_second(6),
            _ => Limits::default(),
        }
    }

    async fn run(&self, flow: &mut Flow, plant: &Plant) -> Result<(), Stop> {
        let request = |name| async move |step: StepCx| plant.outside.request(name, &step);
        match self {
            Self::Quick => Ok(()),
            Self::Wait => flow.receive(GO).await,
            Self::Mail => flow.step("mail", request("mail")).await,
            Self::Encode => {
                let encode = std::future::pending::<Result>;
                flow.step("encode", async |step| step.unless_cancelled(encode()).await)
                    .time_limit("2h")
                    .await
            }
            Self::Answer => {
                for round in 0..2_u32 {
                    flow.show(&round);
                    let (number, asker) = flow.receive(DOUBLE).await?;
                    flow.answer(asker, 2 * number);
                }
                flow.receive(DOUBLE).await.map(drop)
            }
            Self::Mixed => {
                flow.step("first", request("first")).await?;
                let names = ["rejected", "good", "failing"];
                let steps = names.map(|name| Step::new("same", request(name)).give_up_after(1));
                flow.all(steps).await?.into_iter().collect()
            }
            Self::CleanUp => {
                let failure = flow.step("rejected", request("rejected")).await;
                flow.step("clean up", request("clean up")).await?;
                failure
            }
            Self::Children(children) => {
                let endings = flow.children("children", &plant.jobs, children.clone()).await?;
                endings.into_iter().try_for_each(Ending::output)
            }
            Self::Endless => {
                let key = format!("{}+", flow.key());
                match flow.child("deeper", &plant.jobs, key, Self::Endless).await? {
                    Ending::Failed(reason) => Err(Stop::Failed(reason)),
                    ending => ending.output(),
                }
            }
        }
    }
}

async fn plant(node: &Node, outside: Outside) -> Result<Plant> {
    let jobs = node.family("jobs").groups(1).await?;
    let schedules = node.schedules("schedules", &jobs).await?;
    let plant = Plant { jobs, schedules, outside };
    node.workflow(&plant.jobs, plant.clone())?;
    Ok(plant)
}

fn parent_of(children: &[(&str, Job)]) -> Job {
    Job::Children(children.iter().map(|(key, job)| ((*key).to_owned(), job.clone())).collect())
}

impl Plant {
    async fn failure_of(&self, key: &str) -> Result<String> {
        let Ending::Failed(reason) = self.jobs.at(key).wait().await? else {
            panic!("{key} succeeds")
        };
        Ok(reason)
    }

    async fn status_of(&self, key: &str) -> Result<Status> {
        Ok(self.jobs.at(key).summary().await?.unwrap().status)
    }

    /// Returns the times of day for which a schedule has started runs.
    async fn dates_of(&self, schedule: &str) -> Result<Vec<String>> {
        let keys = self.jobs.scan().prefix(format!("{schedule}@")).keys().await?.items;
        Ok(keys.iter().map(|key| key.split_once('T').unwrap().1[..5].to_owned()).collect())
    }
}

// Goal: no misuse of children, and no end of a child, leaves a parent waiting without a reason.
#[simulate(service = plant, nodes = 1, seeds = 1, faults(none), allow(stuck_runs))]
async fn parent_hears_of_each_ending(sim: ServiceSim<Plant>, _outside: Outside) -> Result {
    let plant = sim.any();
    for (key, job) in [
        ("twins", parent_of(&[("twin", Job::Quick), ("twin", Job::Quick)])),
        ("cycle", parent_of(&[("inner", parent_of(&[("cycle", Job::Quick)]))])),
        ("endless", Job::Endless),
        ("bereft", parent_of(&[("abandoned", Job::Wait)])),
        ("cancelled", parent_of(&[("middle", parent_of(&[("leaf", Job::Encode)]))])),
        ("given up", parent_of(&[("orphan", Job::Wait)])),
    ] {
        plant.jobs.at(key).start(job).await??;
    }
    assert!(plant.failure_of("cycle").await?.contains("its key has a run already"));
    assert!(plant.failure_of("endless").await?.contains("over 100 ancestors"));
    let twins = plant.jobs.at("twins").summary().await?.unwrap();
    assert!(twins.error.unwrap().contains("two have the key \"twin\""));

    let bereft = plant.jobs.at("bereft").describe().await?.unwrap();
    assert_eq!(bereft.open_children[0].key, "abandoned");
    // A retry only asks the children, and must not end a wait.
    plant.jobs.at("bereft").retry().await??;
    plant.jobs.at("abandoned").abandon().await??;
    assert_eq!(plant.failure_of("bereft").await?, "a child was abandoned");

    let before = sim.time();
    plant.jobs.at("cancelled").cancel().await??;
    assert!(plant.failure_of("cancelled").await?.contains("cancelled during \"encode\""));
    assert!(sim.time().since(before) < Duration::from_secs(2));
    plant.jobs.at("given up").abandon().await??;
    assert_eq!(plant.jobs.at("orphan").wait().await?, Ending::Cancelled);
    Ok(())
}

// Goal: each caller gets its own answer, a repeat asks nothing, and the end fails an open question.
#[simulate(service = plant, seeds = 1, faults(none))]
async fn questions_get_their_answers(sim: ServiceSim<Plant>, _outside: Outside) -> Result {
    let run = sim.any().jobs.at("oracle");
    assert_eq!(run.ask(DOUBLE, 1).key("first").await.unwrap_err().code(), Code::UnknownRun);
    run.start(Job::Answer).await??;
    let mut progress = run.progress::<u32>().watch().await?;
    for _ in 0..2 {
        assert_eq!(run.ask(DOUBLE, 1).key("first").await?, 2);
    }
    while progress.try_next().await?.unwrap().is_none_or(|shown| shown.value < 1) {}
    let as_signal = run.signal(Signal::named("double"), 1_u32).await;
    assert_eq!(as_signal.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(run.ask(DOUBLE, 21).await?, 42);
    assert!(run.ask(DOUBLE, 3).await.unwrap_err().message().contains("without answering"));
    assert_eq!(run.describe().await?.unwrap().progress, 1);
    Ok(())
}

// Goal: steps begin no faster than their limits allow, and a busy tenant leaves room for another.
#[simulate(service = plant, nodes = 1, seeds = 1, faults(none))]
async fn rates_are_limited(sim: ServiceSim<Plant>, outside: Outside) -> Result {
    let plant = sim.any();
    for tenant in ["big", "small"] {
        let keys = Vec::from_iter((0..12).map(|number| (format!("{tenant}/{number}"), Job::Mail)));
        plant.jobs.at(tenant).start(Job::Children(keys)).await??;
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert_eq!(outside.count("mail").0, if tenant == "big" { 6 } else { 10 });
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(outside.count("mail").0, 20);
    assert_eq!(plant.jobs.at("small").wait().await?, Ending::Completed(()));
    Ok(())
}

// Goal: a retry repeats only what has failed. A rejected step gets a new key, and one that may have
// taken effect keeps its key.
#[simulate(service = plant, nodes = 1, seeds = 1, faults(none))]
async fn failed_runs_go_on(sim: ServiceSim<Plant>, outside: Outside) -> Result {
    let plant = sim.any();
    let parent = plant.jobs.at("parent");
    parent.start(parent_of(&[("mixed", Job::Mixed), ("mail", Job::Mail)])).await??;
    assert_eq!(plant.failure_of("parent").await?, "a child has failed: \"same\" was rejected: no");
    assert_eq!(plant.jobs.at("mixed").retry().await?, Err(Refusal::ParentHasEnding));
    outside.mend();
    assert_eq!(plant.jobs.retry_all_failed().await?, 1);
    assert_eq!(parent.wait().await?, Ending::Completed(()));
    let counts = ["mail", "first", "good", "rejected", "failing"].map(|name| outside.count(name));
    assert_eq!(counts, [(1, 1), (1, 1), (1, 1), (2, 2), (2, 1)]);
    assert_eq!(
        outside
            .0
            .lock()
            .unwrap()
            .seen
            .iter()
            .map(|(_, key)| key)
            .collect::<std::collections::BTreeSet<_>>()
            .len(),
        6
    );
    assert_eq!(parent.retry().await??, Receipt::Ignored);

    outside.0.lock().unwrap().is_mended = false;
    plant.jobs.at("cleaned").start(Job::CleanUp).await??;
    plant.jobs.at("old").start(Job::Mixed).await??;
    sim.advance("1d").await;
    outside.mend();
    assert_eq!(plant.jobs.at("cleaned").retry().await?, Err(Refusal::WentOnAfterFailure));
    assert_eq!(plant.jobs.at("old").retry().await?, Err(Refusal::GaveUpLongAgo));
    plant.jobs.at("old").force_retry().await??;
    // The timer that would have deleted the failed run is gone.
    sim.advance("156h").await;
    assert_eq!(plant.status_of("old").await?, Status::Completed);
    Ok(())
}

// Goal: each rule for missed and overlapping dates does what the manual says, and no date runs twice.
#[simulate(service = plant, nodes = 1, seeds = 1, faults(none))]
async fn schedules_follow_their_rules(sim: ServiceSim<Plant>, _outside: Outside) -> Result {
    const DAY: u64 = 86_400_000;
    let plant = sim.any();
    sim.advance(Duration::from_millis(DAY - sim.time().0 % DAY + 600_000)).await;
    let hourly = |job| Schedule::cron("0 * * * *", "UTC", job);
    for (key, schedule) in [
        ("latest", hourly(Job::Wait)),
        ("every", hourly(Job::Quick).every_date()),
        ("overlapping", hourly(Job::Wait).overlapping()),
    ] {
        plant.schedules.at(key).start(schedule).await??;
    }
    sim.settle().await;
    plant.schedules.at("every").pause().await??;
    for _ in 0..3 {
        sim.advance("1h").await;
    }
    assert_eq!(plant.dates_of("latest").await?, ["01:00"]);
    assert_eq!(plant.dates_of("overlapping").await?, ["01:00", "02:00", "03:00"]);
    assert!(plant.dates_of("every").await?.is_empty());

    let first = plant.jobs.scan().prefix("latest").keys().await?.items.remove(0);
    plant.jobs.at(first).signal(GO, ()).await??;
    // The missed dates keep the former schedule.
    let at_half_past = Schedule::cron("30 * * * *", "UTC", Job::Quick).every_date();
    plant.schedules.at("every").signal(Schedule::CHANGE, at_half_past).await??;
    plant.schedules.at("every").resume().await??;
    sim.settle().await;
    assert_eq!(plant.dates_of("latest").await?, ["01:00", "03:00"]);
    plant.schedules.at("overlapping").cancel().await??;
    sim.advance("1h").await;
    assert_eq!(plant.dates_of("every").await?, ["01:00", "02:00", "03:00", "03:30"]);
    assert_eq!(plant.dates_of("overlapping").await?.len(), 3);
    assert_eq!(
        plant.schedules.at("overlapping").start(hourly(Job::Quick)).await??,
        Receipt::Accepted
    );

    for (cron, zone, advice) in [
        ("0 25 * * *", "UTC", "is no cron expression"),
        ("0 0 30 2 *", "UTC", "has no date at all"),
        ("0 9 * * *", "Mars/Olympus", "is no time zone"),
    ] {
        let invalid = || Schedule::cron(cron, zone, Job::Quick);
        let run = plant.schedules.at("every");
        for error in [run.start(invalid()).await, run.signal(Schedule::CHANGE, invalid()).await] {
            assert!(error.unwrap_err().message().contains(advice), "{cron}");
        }
    }
    Ok(())
}

// Goal: the lock file refuses what stored runs could not read, and names the condition for the rest.
#[test]
fn lock_file_judges_a_workflow() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let locked = "[workflow Job, version 1]\n1 option workflow\n1 command signal\n1 command answer\n\
                  1 command signal.go = text\n1 command signal.gone = bool\n1 command answer.double = u16\n";
    std::fs::write(&file, locked).unwrap();
    let panic = std::panic::catch_unwind(|| Job::check_lock(file.path())).unwrap_err();
    let report = panic.downcast_ref::<String>().unwrap();
    for expected in [
        "NOT SAFE  argument `go` of `signal` was `text`",
        "NOT SAFE  argument `gone` of `signal` is gone",
        "safe if   argument `double` of `answer` was `u16` and is `u32`",
        "safe if   new argument `double` of `signal`",
    ] {
        assert!(report.contains(expected), "{report}");
    }
}
