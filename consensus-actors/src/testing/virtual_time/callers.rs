//! Callers, which act like users' programs. They call any node that is running.

use std::{rc::Rc, time::Duration};

use tokio::{
    task::spawn_local,
    time::{Instant, sleep},
};

use super::{
    history::Ask,
    name_list::{Commands, Note, Queries, Standing},
    random::Random,
    world::{CallTarget, TICK, World},
};

/// How often a call with a key is made at most.
const REPEATS_MAX: u64 = 4;

/// Generates the names of commands. Each name is used by one caller for one call, except that a
/// call with a key is repeated with the same name.
#[derive(Debug, Default)]
pub(super) struct CommandNames(u64);

impl CommandNames {
    fn next(&mut self, caller: u64) -> u64 {
        self.0 += 1;
        caller << 32 | self.0
    }
}

/// Makes calls until the test is over: on nodes, or through the external client in `remote` if
/// there is one.
pub(super) async fn run(
    world: Rc<World>,
    caller: u64,
    remote: Option<CallTarget>,
    mut random: Random,
) {
    let ids = world.ids();
    let mut names = CommandNames::default();
    let mut at = random.pick(&ids);
    while !world.over.get() {
        sleep(Duration::from_millis(random.between(100, 5_000))).await;
        if random.chance(250) {
            at = random.pick(&ids);
        }
        let Some(target) = remote.clone().or_else(|| Some(world.running_node(at)?.into())) else {
            at = random.pick(&ids);
            continue;
        };
        let deadline = Duration::from_millis(random.between(1_000, 15_000));
        let name = names.next(caller);
        match random.between(0, 99) {
            0..30 => {
                let seen = world.token.get().filter(|_| random.chance(300));
                let ask = seen.map(|(token, seen)| Ask::After { name, token, seen });
                call(&world, target, ask.unwrap_or(Ask::Query(name)), deadline).await;
            }
            30..72 => {
                call(&world, target, Ask::Note(name), deadline).await;
            }
            72..92 => repeat(&world, remote.as_ref(), name, deadline, &mut random).await,
            _ => {
                // Calls at the same time share a batch, and the session is opened while they wait.
                let asks = (0..6).map(|_| Ask::Note(names.next(caller)));
                call_together(asks.map(|ask| (target.clone(), ask)), &world, deadline).await;
            }
        }
    }
}

/// Repeats a call with a key until there is an answer. Some attempts go to several nodes at once.
async fn repeat(
    world: &Rc<World>,
    remote: Option<&CallTarget>,
    name: u64,
    deadline: Duration,
    random: &mut Random,
) {
    let ids = world.ids();
    for _ in 0..REPEATS_MAX {
        let count = if random.chance(300) { 2 } else { 1 };
        let nodes =
            (0..count).filter_map(|_| world.running_node(random.pick(&ids)).map(CallTarget::from));
        let targets: Vec<_> = remote.cloned().into_iter().chain(nodes).take(count).collect();
        let calls = targets.into_iter().map(|target| (target, Ask::Keyed(name)));
        if call_together(calls, world, deadline).await || world.over.get() {
            return;
        }
        sleep(Duration::from_millis(random.between(0, 1_000))).await;
    }
}

/// Makes several calls at the same time. Returns true if one was answered.
async fn call_together(
    calls: impl Iterator<Item = (CallTarget, Ask)>,
    world: &Rc<World>,
    deadline: Duration,
) -> bool {
    let begin = |(target, ask)| {
        let world = Rc::clone(world);
        spawn_local(async move { call(&world, target, ask, deadline).await })
    };
    let mut answered = false;
    for call in calls.map(begin).collect::<Vec<_>>() {
        answered |= call.await.expect("a call comes to an end");
    }
    answered
}

/// Makes a call and records it. Returns true if it was answered.
pub(super) async fn call(
    world: &World,
    target: impl Into<CallTarget>,
    ask: Ask,
    deadline: Duration,
) -> bool {
    let CallTarget { client, run_state } = target.into();
    let paused_time =
        || run_state.as_ref().map_or(Duration::ZERO, |run_state| run_state.paused_time());
    let at = world.history.borrow_mut().begin(ask);
    let began = Instant::now();
    let before = paused_time();
    let padding = || "x".repeat(300);
    let result = match ask {
        // Without a token, the notes that are sent together share an entry.
        Ask::Note(name) if name % 3 > 0 => {
            let note = Commands::Note(Note { name, padding: padding() });
            client.apply(&note).deadline(deadline).await
        }
        Ask::Note(name) => {
            let note = Commands::Note(Note { name, padding: padding() });
            let told = client.apply(&note).deadline(deadline).token().await;
            told.map(|(standing, token): (Standing, _)| {
                world.token.set(Some((token, standing.length)));
                standing
            })
        }
        Ask::Keyed(name) => {
            let note = Note { name, padding: padding() };
            client.command_once(&format!("key-{name}"), note).deadline(deadline).await
        }
        Ask::Query(asked) => client.answer(&Queries::Standing { asked }).deadline(deadline).await,
        Ask::After { name: asked, token, .. } => {
            client.answer(&Queries::Standing { asked }).after(token).deadline(deadline).await
        }
    };
    // A caller that crashed with its node received no answer.
    if run_state.as_ref().is_some_and(|run_state| run_state.has_ended()) {
        return false;
    }
    let took = began.elapsed() - (paused_time() - before);
    assert!(took <= deadline + 4 * TICK, "{ask:?} took {took:?} and had {deadline:?}");
    let answered = result.is_ok();
    if answered && run_state.is_none() {
        world.count("remote call answered");
        if matches!(ask, Ask::After { .. }) {
            world.count("remote read after a token");
        }
    }
    world.history.borrow_mut().end(at, result, world.moment());
    answered
}
