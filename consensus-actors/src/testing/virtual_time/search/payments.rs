//! Payments, whose sinks report back: one by its reply, and one by calls. Their provider is down
//! again and again, until an outbox is full.

use std::{rc::Rc, sync::Arc, time::Duration};

use consensus_actors::{Code, Error, Family, Node, Result, effects::Sink};
use tokio::time::sleep;

use super::{
    callers::{account, write},
    model::{Effect, Key},
    program::{ARRIVED, Account, SharedOutside, account::Charged},
    service::{Host, Service},
};
use crate::{
    base::{runtime::join_all, sync::lock},
    testing::virtual_time::random::Random,
};

pub(super) const CHARGE: Sink<u64> = Sink::named("charge").concurrency(3);
pub(super) const INVOICE: Sink<(u64, Report)> = Sink::named("invoice");

/// So many payments are sent at once, up to so many times. That is more than an outbox holds.
const PAYMENTS_AT_ONCE: usize = 8;
const ROUNDS_MAX: usize = 5;

/// How the result of a payment gets back into the cluster. A call goes to the sender's key in both
/// families, and so to the sending group and to another one.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    serde::Serialize,
    serde::Deserialize,
    consensus_actors::Deterministic,
)]
pub(super) enum Report {
    Reply,
    Command,
    KeyedCommand,
    Transaction,
    /// A command from another task, which a full outbox refuses.
    OtherTask,
}

/// The system that both sinks call.
#[derive(Default)]
pub(super) struct Provider {
    pub(super) is_down: bool,
    pub(super) charges: usize,
    /// Whether sinks use commands instead of transactions. The checks of progress expect that
    /// nothing takes new locks once the callers have stopped.
    pub(super) are_locks_avoided: bool,
}

pub(super) fn add_sinks(
    node: &Node,
    families: Vec<Family<Account>>,
    outside: &SharedOutside,
) -> Result {
    let of_charges = Arc::clone(outside);
    node.sink_with_reply(CHARGE, async move |message| {
        charge(&of_charges, message.value).await?;
        Ok(Charged { id: message.value })
    })?;
    let outside = Arc::clone(outside);
    node.sink(INVOICE, async move |message| {
        let (id, mut report) = message.value;
        charge(&outside, id).await?;
        if report == Report::Transaction && lock(&outside).provider.are_locks_avoided {
            report = Report::Command;
        }
        call_back(&families, &message.key, id | ARRIVED, report).await
    })
}

async fn charge(outside: &SharedOutside, id: u64) -> Result {
    if lock(outside).provider.is_down {
        return Err(Error::application("the provider is down"));
    }
    lock(outside).provider.charges += 1;
    // Some calls are slow, so that they overlap with those of the next leader.
    if id.is_multiple_of(8) {
        sleep(Duration::from_millis(400)).await;
    }
    Ok(())
}

async fn call_back(families: &[Family<Account>], key: &str, note: u64, report: Report) -> Result {
    let [left, right] = families else { return Err(Error::application("a family is missing")) };
    let calls = [left, right].map(|family| family.at(key).confirm(note));
    if report == Report::Transaction {
        return left.transaction().calls(calls).commit().await.map(drop);
    }
    for call in calls {
        match report {
            Report::KeyedCommand => call.key(note.to_string()).await?,
            Report::OtherTask => {
                tokio::spawn(call.into_future()).await.map_err(Error::application)??
            }
            Report::Command | Report::Reply | Report::Transaction => call.await?,
        }
    }
    Ok(())
}

pub(super) async fn pay(
    service: &Service,
    families: &[Family<Account>],
    key: Key,
    report: Report,
) -> Result {
    let account = account(service, families, key);
    let effect = if report == Report::Reply { Effect::Reply } else { Effect::Callback };
    write(service, key, effect, |id| account.pay(id, report)).await.map(drop)
}

/// Returns one of the ways in which a correct program reports to a key.
pub(super) fn any_report(service: &Service, key: Key, random: &mut Random) -> Report {
    let mut reports = vec![Report::Reply, Report::Reply, Report::Command];
    if service.plan.idempotency_keys_max > 1_000 {
        reports.push(Report::KeyedCommand);
    }
    if key.is_transactional() {
        reports.push(Report::Transaction);
    }
    random.pick(&reports)
}

/// Takes the provider down, and pays until a call fails. Returns whether the outbox has refused it.
pub(super) async fn fill_outbox(
    service: &Rc<Service>,
    host: &Host,
    key: Key,
    report: Report,
) -> bool {
    lock(&service.outside).provider.is_down = true;
    let service = Rc::clone(service);
    let families = host.handles.families.clone();
    let filling = async move {
        for _ in 0..ROUNDS_MAX {
            let payments = (0..PAYMENTS_AT_ONCE).map(|_| pay(&service, &families, key, report));
            if let Some(error) = join_all(payments).await.into_iter().find_map(Result::err) {
                return error.code() == Code::Busy;
            }
        }
        false
    };
    host.process.run(filling).await == Some(true)
}

/// Lets the provider be down until the outbox of a random key is full, and for a while after that.
pub(super) async fn play_outage(service: &Rc<Service>, host: &Host, random: &mut Random) {
    let key = random.pick(&service.keys());
    if fill_outbox(service, host, key, any_report(service, key, random)).await {
        service.machines.count("outbox filled");
        sleep(Duration::from_millis(random.between(0, 1_500))).await;
    }
    lock(&service.outside).provider.is_down = false;
}
