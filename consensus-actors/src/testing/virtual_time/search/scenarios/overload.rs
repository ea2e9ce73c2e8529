//! Each check of the search under overload by itself, and the bug that it must find.

use std::{rc::Rc, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use super::run;
use crate::{
    base::known_bugs::KnownBug,
    config::protocols::Protocol,
    testing::virtual_time::{
        random::Random,
        search::{
            operator::{Operator, removal},
            overload::{
                Bottlenecks,
                callers::{Callers, Load, shop},
                fairness, hangs, rates, slow_down,
            },
            plan::Plan,
            service::Service,
        },
    },
};

fn on_slow_cluster(scenario: impl AsyncFnOnce(&Rc<Service>) + 'static) {
    with_plan(Bottlenecks::USUAL.plan(), scenario);
}

fn with_plan(plan: Plan, scenario: impl AsyncFnOnce(&Rc<Service>) + 'static) {
    run(plan, async |service, _| {
        slow_down(&service);
        scenario(&service).await;
    });
}

fn check_rates(load: Load) {
    on_slow_cluster(async move |service| rates::check(service, load).await);
}

// Goal: each kind of call keeps its rate at ten times the load.
#[test]
fn commands_keep_their_rate() {
    check_rates(Load::Commands);
}

#[test]
fn transfers_keep_their_rate() {
    check_rates(Load::Transfers);
}

#[test]
fn busy_key_keeps_its_rate() {
    check_rates(Load::Payments(1));
}

#[test]
fn scans_keep_their_rate() {
    check_rates(Load::Scans);
}

#[test]
fn soak_remote_commands_keep_their_rate() {
    check_rates(Load::RemoteCommands);
}

#[test]
fn soak_queries_keep_their_rate() {
    check_rates(Load::Queries);
}

#[test]
fn soak_saga_starts_keep_their_rate() {
    check_rates(Load::SagaStarts);
}

#[test]
#[should_panic(expected = "useful work falls")]
fn soak_rate_would_fall_without_gates() {
    KnownBug::put_back(Some(KnownBug::AllCallsStart));
    commands_keep_their_rate();
}

// Goal: a client does not repeat queries whose answers are on their way, so later ones are quick.
// Method: the answers to a burst of queries come in one frame, which takes longer than the client
// otherwise waits before a repeat.
#[test]
fn slow_answers_are_sent_once() {
    let bottlenecks = Bottlenecks { link_rate: 20_000, ..Bottlenecks::USUAL };
    with_plan(bottlenecks.plan(), async |service| {
        let callers = Callers::new(service, Load::Queries).await;
        callers.offer(64, Duration::ZERO).await;
        callers.await_answers().await;

        let after_burst = Instant::now();
        callers.offer(8, Duration::ZERO).await;
        callers.await_answers().await;
        callers.assert_served(after_burst, Duration::from_millis(700), "after slow answers");
    });
}

// Goal: disks that become slow and erratic are not taken for an overload.
#[test]
fn slow_disks_refuse_nothing() {
    for load in [Load::Commands, Load::RemoteCommands] {
        on_slow_cluster(async move |service| {
            hangs::check_slow_disks(service, load, &mut Random::new(1)).await;
        });
    }
}

// Goal: the waiting transactions of a job that has ended keep no other caller out.
#[test]
fn abandoned_transactions_leave() {
    on_slow_cluster(async |service| fairness::check_abandoned(service).await);
}

// Goal: other protocols keep the rate too, because their groups take turns on a link.
#[test]
fn soak_other_protocols_keep_their_rate() {
    for (protocol, groups) in
        [(Protocol::MultiPaxos, 4), (Protocol::MultiPaxos, 2), (Protocol::EPaxos, 2)]
    {
        let plan = Plan { protocol, groups, ..Bottlenecks::USUAL.plan() };
        with_plan(plan, async |service| rates::check(service, Load::Commands).await);
    }
}

// Goal: commands to one key keep their order while locks on it move them between lanes.
#[test]
fn waiting_commands_keep_their_order() {
    on_slow_cluster(async |service| fairness::check_order(service).await);
}

fn check_endings(plan: Plan, seconds: u64) {
    with_plan(plan, async move |service| {
        let callers = Callers::new(service, Load::Commands).await;
        let flooding = callers.offer(1_500 * seconds, Duration::from_secs(seconds));
        let slowest = rates::time_endings_during(&service.markets()[0], flooding).await;
        assert!(slowest < Duration::from_millis(2_500), "an ending takes {slowest:?}");
    });
}

// Goal: a leader at its limit of proposals still takes the end of a transaction.
#[test]
fn full_leader_takes_endings() {
    for protocol in [Protocol::Raft, Protocol::MultiPaxos] {
        let bottlenecks = Bottlenecks { proposals_max: 4, ..Bottlenecks::USUAL };
        check_endings(Plan { protocol, ..bottlenecks.plan() }, 3);
    }
}

#[test]
#[should_panic(expected = "an ending takes")]
fn ending_would_wait_behind_new_work() {
    KnownBug::put_back(Some(KnownBug::EndsWaitBehindNewWork));
    check_endings(Bottlenecks::USUAL.plan(), 8);
}

// Goal: an operator can remove a node during an overload.
#[test]
fn soak_members_change_under_overload() {
    with_plan(Plan { nodes: 4, ..Bottlenecks::USUAL.plan() }, async |service| {
        let callers = Callers::new(service, Load::Commands).await;
        let removing = async {
            sleep(Duration::from_secs(6)).await;
            let mut operator = Operator::new(service, Random::new(0));
            let change = operator.change_members(removal(4));
            timeout(Duration::from_secs(14), change).await.expect("the change waits for calm");
        };
        tokio::join!(callers.offer(20_000, Duration::from_secs(20)), removing);
    });
}

// Goal: queries and scans get their turns on a key that is locked again as soon as it is free.
#[test]
fn busy_key_is_read() {
    on_slow_cluster(async |service| fairness::check_reads(service).await);
}

// Goal: transactions that change or read twelve busy keys commit, and small ones go on meanwhile.
#[test]
fn payout_gets_its_turn() {
    on_slow_cluster(async |service| fairness::check_payout(service).await);
}

// Goal: they do so under EPaxos too, although each node proposes entries.
#[test]
fn payout_gets_its_turn_without_a_leader() {
    let plan = Plan { protocol: Protocol::EPaxos, ..Bottlenecks::USUAL.plan() };
    with_plan(plan, async |service| fairness::check_payout(service).await);
}

// Goal: a repeat waits for an attempt that makes progress, and overtakes one that hangs.
#[test]
fn repeat_joins_its_attempt() {
    on_slow_cluster(async |service| fairness::check_repeats(service).await);
}

// Goal: transfers in a row are as quick if they pay one account as if they pay different ones.
#[test]
fn transfer_follows_its_predecessor() {
    run(Plan { groups: 4, ..Bottlenecks::USUAL.plan() }, async |service, _| {
        let market = service.markets().swap_remove(0);
        let time_of = async |name: &str, shops: u64| {
            let began = Instant::now();
            for number in 0..60 {
                market
                    .transfer(&format!("{name}{number}"), &shop(number % shops), 0)
                    .await
                    .unwrap();
            }
            began.elapsed()
        };
        let different = time_of("first", 60).await;
        let same = time_of("second", 1).await;
        assert!(same < different * 11 / 10, "one payee takes {same:?} instead of {different:?}");
    });
}

// Goal: what hangs delays only the work that needs it.
#[test]
fn hangs_stay_apart() {
    on_slow_cluster(async |service| hangs::check(service).await);
}

#[test]
#[should_panic(expected = "while a database hangs")]
fn database_would_stop_all_transactions() {
    KnownBug::put_back(Some(KnownBug::TransactionsShareOneLane));
    hangs_stay_apart();
}
