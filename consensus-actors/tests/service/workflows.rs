//! Workflows as their authors meet them: the options of steps, mistakes in the code, and updates.
//! `docs/workflows.md` quotes this file.

use std::time::Duration;

use consensus_actors::{
    Family, Result,
    prelude::*,
    saga::{SagaCx, Sagas},
    workflow::{
        Ending, Flow, Receipt, Refusal, Run, Signal, SignalType, Status, Step, StepOutcome, Stop,
        Workflow,
    },
};

use super::Count;

const APPROVAL: Signal<bool> = Signal::named("approval");

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Wallet {
    cents: u64,
}

#[replicated]
impl Wallet {
    #[command(tx)]
    fn deposit(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    #[command(tx)]
    fn withdraw(&mut self, cents: u64) -> Result<(), String> {
        self.cents = self.cents.checked_sub(cents).ok_or("too little")?;
        Ok(())
    }

    #[query]
    fn balance(&self) -> u64 {
        self.cents
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Checkout;

#[saga(version = 1)]
impl Checkout {
    #[step(pivot)]
    async fn reserve(&self, _: &SagaCx) -> StepOutcome<()> {
        StepOutcome::Rejected("sold out".to_owned())
    }
}

#[derive(Clone)]
struct Shop {
    trials: Family<Run<Trial>>,
    wallets: Family<Wallet>,
    sagas: Sagas,
    attempts: Count,
    /// Whether this is a release that has added a step without a new version.
    is_careless: bool,
}

impl Shop {
    async fn ship(&self, _key: &str, parcel: u64) -> Result<u64> {
        self.attempts.raise();
        tokio::time::sleep(Duration::from_secs(parcel)).await;
        Ok(parcel)
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, Deterministic)]
enum Trial {
    Concurrent,
    Transfer,
    CleanUp,
    GiveUp,
    UndoneSaga,
    // Each of the following makes its run stuck.
    FailForEver,
    AwaitCall,
    AwaitSleep,
    DropStep,
    Panic,
    PanicInStep,
    OwnKey,
    BadDuration,
    LargeResult,
    LongHistory,
}

impl Workflow for Trial {
    type Output = String;
    type Services = Shop;
    const SIGNALS: &[SignalType] = &[APPROVAL.declared()];

    async fn run(&self, flow: &mut Flow, shop: &Shop) -> Result<String, Stop> {
        let parcel = 3_600;
        let wallet = shop.wallets.at("ada");
        let done = async |_| StepOutcome::Done(());
        if shop.is_careless {
            flow.step("check for fraud", done).await?;
        }
        match self {
            Self::Concurrent => return ship_concurrently(flow, shop).await,
            Self::Transfer => return transfer(flow, shop).await,
            Self::CleanUp => {
                flow.call("reserve", wallet.withdraw(30)).await?.map_err(Stop::failed)?;
                let approval = flow.receive(APPROVAL).await;
                if approval != Ok(true) {
                    let refund = wallet.deposit(30);
                    flow.uncancellable(async |flow| flow.call("refund", refund).await).await?;
                }
                approval?;
            }
            Self::GiveUp => {
                flow.step("ship", async |step| shop.ship(step.key(), parcel).await)
                    .time_limit("2s")
                    .pauses("1s", "10m")
                    .give_up_after(3)
                    .await?;
            }
            Self::UndoneSaga => flow.saga("checkout", &shop.sagas, Checkout).await?,
            Self::FailForEver => flow.step("fail", async |_| Err("down")).retry_for("1s").await?,
            Self::AwaitCall => drop(wallet.deposit(1).await),
            Self::AwaitSleep => tokio::time::sleep(Duration::from_secs(1)).await,
            Self::DropStep => {
                let step = flow.step("ship", async |step| shop.ship(step.key(), parcel).await);
                tokio::time::timeout(Duration::from_millis(100), step).await.ok();
            }
            Self::Panic => {
                flow.call("pay", shop.wallets.at("bob").deposit(1)).await?;
                panic!("oops");
            }
            Self::PanicInStep => {
                let code = async |_| -> Result { panic!("oops") };
                flow.step("panic", code).retry_for("1s").await?;
            }
            Self::OwnKey => drop(flow.call("pay", wallet.deposit(1).key("mine")).await),
            Self::BadDuration => flow.sleep("3 parsecs").await?,
            Self::LargeResult => {
                return flow.step("read", async |_| StepOutcome::Done("x".repeat(300_000))).await;
            }
            Self::LongHistory => drop(flow.all((0..1_001).map(|_| Step::new("tiny", done))).await),
        }
        Ok("done".to_owned())
    }
}

async fn ship_concurrently(flow: &mut Flow, shop: &Shop) -> Result<String, Stop> {
    let began = flow.time();
    let parcels = [3, 1, 2];
    let steps = parcels
        .map(|parcel| Step::new("ship", async move |step| shop.ship(step.key(), parcel).await));
    let results = flow.all(steps).await?;
    let seconds = flow.time().since(began).as_secs();
    let text = Step::new("text", async |_| StepOutcome::Done("text".to_owned()));
    let refusal = Step::new("flag", async |_| StepOutcome::<bool>::Rejected("no".to_owned()));
    let (text, refusal) = flow.join(text, refusal).await?;
    Ok(format!("{results:?} in {seconds} s, {}, {}", text?, refusal.unwrap_err()))
}

async fn transfer(flow: &mut Flow, shop: &Shop) -> Result<String, Stop> {
    let payer = shop.wallets.at("ada");
    let payee = shop.wallets.at("bob");
    let transfer = shop.wallets.transaction().call(payer.withdraw(30)).call(payee.deposit(30));
    match flow.transaction("pay", transfer).await? {
        Ok(((), balance)) => Ok(format!("bob has {balance}")),
        Err(error) => Err(Stop::failed(error.refusal::<String>().unwrap_or_default())),
    }
}

async fn release(node: &Node, attempts: Count, is_careless: bool) -> Result<Shop> {
    let shop = Shop {
        trials: node.family("trials").groups(1).await?,
        wallets: node.family("wallets").groups(1).await?,
        sagas: node.sagas("sagas").register::<Checkout>().await?,
        attempts,
        is_careless,
    };
    node.workflow(&shop.trials, shop.clone())?;
    assert_eq!(node.workflow(&shop.trials, shop.clone()).unwrap_err().code(), Code::Config);
    Ok(shop)
}

async fn shop(node: &Node, attempts: Count) -> Result<Shop> {
    release(node, attempts, false).await
}

async fn careless_shop(node: &Node, attempts: Count) -> Result<Shop> {
    release(node, attempts, true).await
}

async fn run_to_end(shop: &Shop, key: &str, trial: Trial) -> Result<Ending<String>> {
    shop.trials.at(key).start(trial).await??;
    shop.trials.at(key).wait().await
}

// Goal: each operation returns what the manual says, and a run is deleted a week after its end.
#[simulate(service = shop, nodes = 1, seeds = 1, faults(none))]
async fn operations_return_their_outcomes(sim: ServiceSim<Shop>, attempts: Count) -> Result {
    let shop = sim.any();
    let failed = |reason: &str| Ending::Failed(reason.to_owned());
    let gave_up = "all attempts at \"ship\" have failed: the attempt exceeded its time limit of 2s";
    assert_eq!(run_to_end(&shop, "slow", Trial::GiveUp).await?, failed(gave_up));
    assert_eq!(attempts.read(), 3);
    let results = "[Ok(3), Ok(1), Ok(2)] in 3 s, text, \"flag\" was rejected: no".to_owned();
    assert_eq!(run_to_end(&shop, "wide", Trial::Concurrent).await?, Ending::Completed(results));
    let undone = failed("\"checkout\" was rejected: sold out");
    assert_eq!(run_to_end(&shop, "saga", Trial::UndoneSaga).await?, undone);
    assert_eq!(run_to_end(&shop, "poor", Trial::Transfer).await?, failed("too little"));

    let deposit = shop.wallets.at("ada").deposit(30);
    let start = shop.trials.at("order-17").start(Trial::CleanUp);
    shop.wallets.transaction().call(deposit).call(start).commit().await?;
    sim.settle().await;
    shop.trials.at("order-17").cancel().await??;
    assert_eq!(shop.trials.at("order-17").wait().await?, Ending::Cancelled);
    let paid = Ending::Completed("bob has 30".to_owned());
    assert_eq!(run_to_end(&shop, "rich", Trial::Transfer).await?, paid);

    sim.advance("6d").await;
    assert_eq!(shop.trials.at("rich").wait().await?, paid);
    sim.advance("2d").await;
    assert_eq!(shop.trials.at("rich").wait().await.unwrap_err().code(), Code::UnknownRun);
    assert!(shop.trials.scan().keys().await?.items.is_empty());
    let mistyped = shop.trials.at("rich").signal(Signal::named("approval"), 1_u8).await;
    assert_eq!(mistyped.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(shop.trials.at("rich").signal(APPROVAL, true).await??, Receipt::Kept);
    Ok(())
}

// Goal: each mistake makes its run stuck with advice, and repeats no effect. An operator can end that.
#[simulate(service = shop, nodes = 1, seeds = 1, faults(none), allow(panics, stuck_runs))]
async fn mistakes_make_their_runs_stuck(sim: ServiceSim<Shop>, _attempts: Count) -> Result {
    let mistakes = [
        (Trial::FailForEver, "use `workflow retry`: down"),
        (Trial::AwaitCall, "awaits something other than an operation"),
        (Trial::AwaitSleep, "awaits something other than an operation"),
        (Trial::DropStep, "has dropped an operation"),
        (Trial::Panic, "deploy a corrected release: oops"),
        (Trial::PanicInStep, "all attempts have failed for 1s"),
        (Trial::OwnKey, "leave out `.key(..)`"),
        (Trial::BadDuration, "\"3 parsecs\" is not a duration"),
        (Trial::LargeResult, "a run stores at most 262144"),
        (Trial::LongHistory, "no room for 1001 more"),
    ];
    let shop = sim.any();
    let run_of = |trial: Trial| shop.trials.at(format!("{trial:?}"));
    for (trial, _) in mistakes {
        run_of(trial).start(trial).await??;
    }
    sim.advance("10s").await;
    for (trial, advice) in mistakes {
        let summary = run_of(trial).summary().await?.unwrap();
        assert_eq!(summary.status, Status::Stuck, "{trial:?}");
        assert!(summary.error.as_ref().unwrap().contains(advice), "{summary:?}");
    }
    assert_eq!(shop.wallets.at("ada").balance().await?, 0);
    assert_eq!(shop.wallets.at("bob").balance().await?, 1);

    let large = run_of(Trial::LargeResult);
    large.skip(0, &7).await??;
    sim.settle().await;
    assert!(large.summary().await?.unwrap().error.unwrap().contains("another result"));
    assert_eq!(large.retry().await?, Err(Refusal::NeedsForce));
    large.skip(0, &"short").await??;
    assert_eq!(large.wait().await?, Ending::Completed("short".to_owned()));
    run_of(Trial::Panic).abandon().await??;
    assert_eq!(run_of(Trial::Panic).wait().await?, Ending::Abandoned);
    Ok(())
}

// Goal: a simulated update finds a change of the operations, although the run never wakes up.
#[simulate(service = shop, update_to = careless_shop, nodes = 1, faults(none), no_shrink)]
#[should_panic = "the history has the call \"reserve\", but the code has the step \"check for fraud\""]
async fn careless_update_of_a_workflow_fails(sim: ServiceSim<Shop>, _attempts: Count) {
    sim.any().wallets.at("ada").deposit(30).await.unwrap();
    sim.any().trials.at("order-17").start(Trial::CleanUp).await.unwrap().unwrap();
    sim.settle().await;
    sim.run_for("1s").await;
    sim.settle().await;
}
