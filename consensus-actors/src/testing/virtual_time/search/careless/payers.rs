//! Callers that pay and read during an update. Whatever one of them was told must stay true.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{Outcome, ReadLevel, client::Ask};
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::{
    super::{
        meters::operation,
        rest::served,
        service::{Host, Service},
    },
    program::{PURSES, Seen},
};
use crate::{
    base::error::{Error, Result},
    group::calls::call::Call,
    testing::virtual_time::{faults::Cluster, platform::spawn, random::Random},
};

const PURSE_COUNT: u32 = 3;
const OWNER: u32 = 7;

#[derive(Default)]
pub(super) struct Payers {
    /// The acknowledged payments, with what each has brought once that was seen.
    told: RefCell<BTreeMap<u32, Option<Seen>>>,
    /// The payments that were refused as not applied.
    refused: RefCell<Vec<u32>>,
    last_id: Cell<u32>,
    pub(super) failed_calls: Cell<u32>,
    is_stopped: Cell<bool>,
}

/// Encodes an operation on the purse of a payment.
fn on_purse(name: &str, id: u32) -> Bytes {
    let argument = if name == "open" { ("owner", OWNER) } else { ("id", id) };
    operation(Some(&format!("purse-{}", id % PURSE_COUNT)), name, &[argument])
}

async fn call<R: DeserializeOwned + Send + 'static>(host: &Host, ask: Ask) -> Result<R> {
    let sink = host.shared().catalog.group_or_family(PURSES)?.sink();
    let call: Call<R> = Call::new(sink, Ok(ask));
    let reply = host.process.run(call.deadline("30s").into_future()).await;
    reply.ok_or_else(|| Error::stopping(Outcome::Unknown))?
}

async fn read(host: &Host, id: u32) -> Result<Option<Seen>> {
    call(host, Ask::Query { query: on_purse("payment", id), level: ReadLevel::Linearizable }).await
}

impl Payers {
    pub(super) async fn start(service: &Rc<Service>, random: &mut Random) -> Rc<Self> {
        let host = service.await_host(service.nodes()[0]).await;
        for purse in 0..PURSE_COUNT {
            call::<()>(&host, Ask::Command(on_purse("open", purse))).await.expect("all nodes run");
        }
        let payers = Rc::new(Self::default());
        // Without traffic, only the replay of the log can show a difference.
        let pause_ms_max = random.pick(&[300, 2_000, 60_000]);
        for _ in 0..3 {
            payers.pay(&host, "pay").await;
            spawn(Rc::clone(&payers).work(Rc::clone(service), pause_ms_max, random.fork()));
        }
        payers
    }

    async fn work(self: Rc<Self>, service: Rc<Service>, pause_ms_max: u64, mut random: Random) {
        while !self.is_stopped.get() {
            if let Some(host) = service.any_host(&mut random) {
                match random.pick(&["pay", "pay_quietly", "lose_all", "payment"]) {
                    "payment" => {
                        let id = self.last_id.get().saturating_sub(random.between(0, 5) as u32);
                        self.check(&host, id).await.ok();
                    }
                    command => self.pay(&host, command).await,
                }
            }
            sleep(Duration::from_millis(random.between(1, pause_ms_max))).await;
        }
    }

    pub(super) async fn pay(&self, host: &Host, command: &str) {
        self.last_id.update(|id| id + 1);
        let id = self.last_id.get();
        let ask = Ask::Command(on_purse(command, id));
        let result = match command {
            "lose_all" => return drop(call::<Result<(), u32>>(host, ask).await),
            "pay" => call::<Option<Seen>>(host, ask).await,
            _ => call::<()>(host, ask).await.map(|()| None),
        };
        match result {
            Ok(seen) => self.note(id, seen),
            Err(error) => {
                let has_ended =
                    host.process.run_state.has_ended() || host.shared().request_gate.is_closed();
                self.failed_calls.update(|count| count + u32::from(!has_ended));
                if error.outcome() == Outcome::NotApplied {
                    self.refused.borrow_mut().push(id);
                }
            }
        }
    }

    fn note(&self, id: u32, seen: Option<Seen>) {
        let mut told = self.told.borrow_mut();
        let known = told.entry(id).or_default();
        let Some(seen) = seen else { return };
        assert_eq!(seen.owner, Some(OWNER), "payment {id} has lost its owner");
        assert_eq!(*known.get_or_insert(seen.clone()), seen, "the result of payment {id} changes");
    }

    /// Reads a payment on a node, and compares it with what callers were told.
    async fn check(&self, host: &Host, id: u32) -> Result {
        let was_acknowledged = self.told.borrow().contains_key(&id);
        match read(host, id).await? {
            Some(seen) => self.note(id, Some(seen)),
            None => assert!(!was_acknowledged, "payment {id} is lost on node {}", host.id),
        }
        Ok(())
    }

    /// Ends the work, and checks all payments on all nodes.
    pub(super) async fn finish(&self, service: &Service) {
        self.is_stopped.set(true);
        let told = Vec::from_iter(self.told.borrow().keys().copied());
        let refused = self.refused.borrow().clone();
        for host in service.hosts() {
            for id in told.iter().copied() {
                served("the reading of a payment", async || self.check(&host, id).await).await;
            }
            for id in refused.iter().copied() {
                let found =
                    served("the reading of a payment", async || read(&host, id).await).await;
                assert_eq!(found, None, "payment {id} was refused");
            }
        }
    }
}
