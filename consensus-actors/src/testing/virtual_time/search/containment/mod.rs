//! The phase in which calls end or block the nodes that run them, on one replica or on all.
//!
//! A supervisor restarts the nodes. The operator acts only where a group must wait for a person
//! (`runbook.rs`). What the callers were told must stay true until the end of the run, through all
//! later faults, updates, splits and restores.

pub(super) mod callers;
pub(super) mod program;
pub(super) mod runbook;

use std::{rc::Rc, sync::Arc, time::Duration};

use tokio::time::sleep;

use self::{
    callers::{Fate, Note, Way, check_innocent_serves},
    program::MINES,
    runbook::{Supervisor, check_recovered, clear_quarantine, hangs, held_groups},
};
use super::{
    callers::Callers,
    operator::{Action, Operator},
    plan::Ending,
    rest::{eventually, within},
    service::{Host, Service},
    storm::Storm,
};
use crate::{
    base::runtime::join_all,
    config::{protocols::Protocol, sharding::Sharding},
    group::{faulty::SIMULATED_LIAR, hosted::Group},
    node::{Shared, regions::splitting::split_region},
    testing::virtual_time::{
        bad_calls::{Harm, Trap, set_trap, strike_count},
        faults::{Cluster, end_all_faults, start_if_stopped},
        platform::spawn,
        random::Random,
    },
};

/// It is just long enough for the watchdog to act first.
pub(super) const CALL_TIME_MAX: Duration = Duration::from_secs(4);

const STORM: Duration = Duration::from_secs(5);

/// The key of the bad call in each round, and its id. Its neighbours have the adjacent ids.
const ROUNDS: [(&str, u64); 2] = [("mine", 10), ("pit", 20)];

/// The id of the command that creates a bad call's state is higher by this.
const CREATION_OFFSET: u64 = 2;

/// The id of a quarantined call's repeat is higher by this.
const REPEAT_OFFSET: u64 = 100;

/// What the callers were told.
#[derive(Default)]
pub(super) struct Told(Vec<(Note, Fate)>);

/// What the operator had to do about a bad call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Help {
    None,
    SkippedEntry,
    MendedProgram,
}

/// Returns how long a group may take to get past its bad calls. Each death may cost an election.
pub(super) fn patience(service: &Service) -> Duration {
    200 * service.election_timeout()
}

/// Waits until all replicas of the mines have caught up. Only then can they promise anything.
pub(super) async fn warm_up(service: &Service) {
    assert_eq!(Note::command("first", 1).settle(service, 0).await, Fate::Applied);
    sleep(2 * service.election_timeout()).await;
    eventually("the start of the mines", async || check_recovered(service).await).await;
}

pub(super) async fn play(service: &Rc<Service>, random: &mut Random) -> Told {
    tracing::info!(target: "phase", "calls end and block their nodes");
    // The callers here believe each node.
    SIMULATED_LIAR.set(None);
    let _supervisor = Supervisor::start(service);
    let callers = Callers::start(service, random.fork());
    let mut told = Told::default();
    let has_mishaps = random.chance(400);
    for (key, id) in ROUNDS {
        if service.plan.has_people {
            // An erasure ends the quarantine of a key that has no state.
            let creation = Note::command(key, id + CREATION_OFFSET);
            assert_eq!(creation.settle(service, 0).await, Fate::Applied);
        }
        warm_up(service).await;
        told.0.extend(play_round(service, Note::command(key, id), has_mishaps, random).await);
    }
    callers.stop().await;
    for (note, fate) in &told.0 {
        note.check(service, *fate).await;
    }
    SIMULATED_LIAR.set(service.plan.liar);
    told
}

/// Sends a bad call between two good ones, and waits until the group has got past it.
async fn play_round(
    service: &Rc<Service>,
    mut bad: Note,
    has_mishaps: bool,
    random: &mut Random,
) -> Vec<(Note, Fate)> {
    let harm = random.pick(&[Harm::EndsNode, Harm::EndsNode, Harm::NeverReturns]);
    let only_on = random.chance(300).then(|| random.pick(&service.nodes()));
    // A single victim would meet the call again when it is committed, and that has no time limit.
    if only_on.is_none() && random.chance(400) {
        bad.way = Way::Transaction;
    }
    let trap = Trap { harm, only_on };
    set_trap(bad.id, trap);
    let notes = [Note::command("ash", bad.id - 1), bad, Note::command("yew", bad.id + 1)];
    let calls = notes.map(|note| (note, random.between(0, 1) as usize));
    let callers = spawn({
        let service = Rc::clone(service);
        async move {
            join_all(calls.into_iter().map(|(note, first)| note.settle(&service, first))).await
        }
    });

    if has_mishaps {
        cause_mishaps(service, bad.key, random).await;
    } else if harm == Harm::NeverReturns {
        // The replicas hang by now, and no node has reached its limit.
        sleep(service.election_timeout()).await;
        check_innocent_serves(service, 2).await;
    }
    let mut help = Help::None;
    within(patience(service), "the way past a bad call", async || {
        if let Some(given) = help_if_needed(service, trap, help).await {
            help = given;
        }
        // A recovery counts only after the answers. Before them, the call may be yet to strike.
        let are_answered = callers.is_finished();
        check_recovered(service).await?;
        are_answered.then_some(()).ok_or_else(|| "a caller has no answer".to_owned())
    })
    .await;

    // The driver may move a replica of a region at any time.
    let is_undisturbed = !has_mishaps && service.plan.sharding == Sharding::Fixed;
    assert!(!(is_undisturbed && help == Help::SkippedEntry), "the group needs the operator");
    let (event, fate) = match (help, only_on) {
        (Help::MendedProgram, _) => ("bad call held until the program is mended", Fate::Applied),
        (Help::SkippedEntry, _) => ("bad call failed by the operator", Fate::Quarantined),
        (Help::None, None) => ("bad call failed by its group", Fate::Quarantined),
        (Help::None, Some(_)) => ("bad call on one replica", Fate::Applied),
    };
    service.machines.count(event);
    let fates = callers.await.expect("the callers come to an end");
    assert_eq!(fates, [Fate::Applied, fate, Fate::Applied], "{event}");
    notes.into_iter().zip(fates).collect()
}

/// Lets the plan's faults come and go, while the operator splits the mines and updates the nodes.
async fn cause_mishaps(service: &Rc<Service>, key: &'static str, random: &mut Random) {
    let mut storm = Storm::new(service, random.fork());
    let storm = spawn(async move { storm.rage(STORM).await });
    let mut operator = Operator::new(service, random.fork());
    if service.plan.sharding != Sharding::Fixed {
        let split = async move |node: Arc<Shared>| split_region(&node, MINES, Some(key)).await;
        operator.request(format!("split the mines at {key}"), split).await.ok();
    }
    if random.chance(400) {
        let node = random.pick(&service.nodes());
        tracing::info!(target: "fault", "n{node} loses its power");
        service.machines.crash(node, true);
        start_if_stopped(service, node, true);
    }
    for _ in service.nodes() {
        operator.act(Action::Update).await;
    }
    storm.await.expect("the storm ends");
    end_all_faults(service);
    service.level_clocks();
}

/// Follows the runbook, if a group waits for a person.
async fn help_if_needed(service: &Rc<Service>, trap: Trap, earlier: Help) -> Option<Help> {
    let only_holds = matches!(service.plan.protocol, Protocol::Pbft | Protocol::EPaxos);
    let harms_all = trap.only_on.is_none();
    let needs_mending =
        |group: &Group| only_holds || (harms_all && !group.log.status.versions().has_quarantine());
    // Under EPaxos, a restart may move the call to an entry that the replica has finished before.
    let hangs_again = |host: &Host| {
        let is_known = earlier == Help::MendedProgram || strike_count(host.id) > 1;
        service.plan.protocol == Protocol::EPaxos && is_known && hangs(host)
    };
    let is_stuck = |host: &Host| {
        held_groups(host).iter().any(|group| needs_mending(group)) || hangs_again(host)
    };
    if let Some(host) = service.hosts().into_iter().find(is_stuck) {
        runbook::mend(service, host.id).await;
        return Some(Help::MendedProgram);
    }
    (harms_all && runbook::skip_entry_if_needed(service).await).then_some(Help::SkippedEntry)
}

impl Told {
    /// Checks the calls at the end of a run, and lifts their quarantine.
    pub(super) async fn check(self, service: &Service) {
        let plan = &service.plan;
        // A point of an archive may be earlier than the calls, and `recover` may lack their disks.
        let may_lack_calls = match plan.ending {
            Ending::None => false,
            Ending::Restore => plan.has_archive,
            Ending::Recover => true,
        };
        let host = service.hosts().swap_remove(0);
        let mut repeats = Vec::new();
        for (note, fate) in self.0 {
            if may_lack_calls && fate == Fate::Applied {
                let counts = note.effect_counts(service, host.id).await;
                assert!(counts.iter().all(|count| *count <= 1), "{note:?} is applied twice");
            } else {
                note.check(service, fate).await;
            }
            if fate == Fate::Quarantined {
                repeats.push(Note::command(note.key, note.id + REPEAT_OFFSET));
            }
        }
        for repeat in repeats.iter().filter(|_| !may_lack_calls) {
            assert_eq!(repeat.settle(service, 0).await, Fate::Quarantined, "{repeat:?}");
        }
        for repeat in repeats {
            // The key may move to a region that is cleared already.
            eventually("the end of a quarantine", async || {
                clear_quarantine(&host).await.map_err(|error| error.to_string())?;
                match repeat.settle(service, 0).await {
                    Fate::Applied => Ok(()),
                    Fate::Quarantined => Err(format!("{repeat:?} is rejected")),
                }
            })
            .await;
        }
    }
}
