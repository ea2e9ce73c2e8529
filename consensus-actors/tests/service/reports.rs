//! What fails a test, and what its report says.

use std::{
    collections::HashSet,
    panic::catch_unwind,
    time::{SystemTime, UNIX_EPOCH},
};

use consensus_actors::__private::service::{Options, Script};

use super::*;

// Goal: the report has a run without the needless calls, only the lines of the key that the
// assertion names, and the command that repeats it.
#[test]
fn failing_run_is_made_smaller() {
    async fn test(sim: ServiceSim<Jars>) -> Result {
        sim.any().at("eve").add(9).await?.unwrap();
        sim.callers(2, 8, async |jars, _| {
            jars.at("ada").send("jars".into(), "bob".into(), 1).await
        })
        .await;
        sim.settle().await;
        assert!(sim.any().at("bob").coins().await? < 2, "bob is rich");
        Ok(())
    }
    let options = Options { nodes: 1, shrink_seconds: 600, ..Options::new("rich_bob") };
    let check = || options.check(|| Script::new(test, async |node, _| jars(node).await));
    let report: Box<String> = catch_unwind(check).unwrap_err().downcast().unwrap();
    for expected in [
        "rich_bob: seed 0 fails: bob is rich",
        "It still fails with 2 calls and 0 faults.",
        r#"message          jars/bob: add {"coins":1} -> {"Ok":2}"#,
        "CONSENSUS_SEED=0 cargo test rich_bob",
    ] {
        assert!(report.contains(expected), "{expected}\n{report}");
    }
    assert_eq!(report.matches("jars/bob: add").count(), 2, "{report}");
    assert!(!report.contains("jars/eve"), "{report}");
}

// Goal: a passing test that reads the system's clock is refused.
#[simulate(service = jars, seeds = 1, nodes = 1)]
#[should_panic = "not deterministic: two runs of seed 0 differ. They first differ here"]
async fn system_clock_is_reported(sim: ServiceSim<Jars>) -> Result {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    sim.any().at("ada").add(now.as_nanos() as u64).await.map(drop)
}

// Goal: a failing test that depends on the order of a `HashSet` is reported as not deterministic.
#[simulate(service = jars, seeds = 1, nodes = 1)]
#[should_panic = "not deterministic"]
async fn hash_order_is_reported(sim: ServiceSim<Jars>) {
    for coins in HashSet::<u64>::from_iter(1..30) {
        sim.any().at("ada").add(coins).await.unwrap().unwrap();
    }
    panic!("it fails too");
}

// Goal: a real socket is reported as that.
#[simulate(service = jars, seeds = 1, nodes = 1, no_shrink)]
#[should_panic = "not deterministic: it opens a real socket"]
async fn socket_is_reported(_sim: ServiceSim<Jars>) {
    tokio::net::TcpListener::bind("127.0.0.1:0").await.ok();
}

// Goal: `settle` names the work that never ends.
#[simulate(service = jars, seeds = 1, nodes = 1, no_shrink)]
#[should_panic = r#"the first is from "ada" to "nowhere""#]
async fn waiting_message_is_named(sim: ServiceSim<Jars>) -> Result {
    sim.any().at("ada").send("nowhere".into(), "bob".into(), 1).await?;
    sim.settle().await;
    Ok(())
}

// Goal: a test that waits for ever ends.
#[simulate(service = jars, seeds = 1, nodes = 1, seconds_max = 10, no_shrink)]
#[should_panic = "has not ended after 10 simulated seconds"]
async fn hanging_test_ends(_sim: ServiceSim<Jars>) {
    std::future::pending().await
}

// Goal: a test whose calls are all refused does not pass.
#[simulate(service = jars, seeds = 1, nodes = 1)]
#[should_panic = "all calls of the callers have failed"]
async fn test_without_a_successful_call_fails(sim: ServiceSim<Jars>) {
    sim.callers(1, 2, async |jars, _| jars.at("ada").coins().deadline("soon").await).await;
}

async fn cause_dead_letter_and_panic(sim: ServiceSim<Jars>) -> Result {
    sim.any().at("ada").send("jars".into(), "bob".into(), 0).await?;
    sim.settle().await;
    sim.any().at("eve").add(u64::MAX).await?.unwrap();
    assert_eq!(sim.any().at("eve").add(1).await.unwrap_err().code(), Code::Panicked);
    Ok(())
}

// Goal: a dead letter fails the test.
#[simulate(service = jars, seeds = 1, nodes = 1, no_shrink)]
#[should_panic = "jars/bob refuses the message add"]
async fn dead_letter_fails(sim: ServiceSim<Jars>) -> Result {
    cause_dead_letter_and_panic(sim).await
}

// Goal: a command that panics fails the test.
#[simulate(service = jars, seeds = 1, nodes = 1, allow(dead_letters), no_shrink)]
#[should_panic = r#"jars/eve panics in add {"coins":1}: the jar overflows"#]
async fn panic_of_a_command_fails(sim: ServiceSim<Jars>) -> Result {
    cause_dead_letter_and_panic(sim).await
}

// Goal: a test can allow both, and its own assertions still count then.
#[simulate(service = jars, seeds = 1, nodes = 1, allow(dead_letters, panics), no_shrink)]
#[should_panic = "the end is reached"]
async fn allowed_panics_do_not_hide_assertions(sim: ServiceSim<Jars>) -> Result {
    cause_dead_letter_and_panic(sim).await?;
    panic!("the end is reached");
}

// Goal: an invariant on a type that is not hosted does not pass.
#[simulate(service = jars, seeds = 1, nodes = 1)]
#[should_panic = "was never checked"]
async fn unchecked_invariant_fails(sim: ServiceSim<Jars>) -> Result {
    sim.invariant(|_: &Hits| false);
    sim.any().at("ada").add(1).await.map(drop)
}
