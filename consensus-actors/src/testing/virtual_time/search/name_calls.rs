//! The calls to the list of names, which is a group without keys.
//!
//! No transaction or split touches this group, so its checks are stricter than those of accounts.
//! Each call must end by its deadline, and may fail only in a few ways.

use std::{cell::RefCell, rc::Rc, time::Duration};

use consensus_actors::{Code, Result};
use consensus_core::Outcome;
use tokio::time::{Instant, sleep};

use super::{
    bursts,
    callers::write,
    model::{Effect, Key},
    program::{NAMES, Receipt},
    reads::read_at_any_level,
    rest::await_equal_states,
    service::{Host, Service},
};
use crate::{
    base::runtime::join_all,
    replicated::client::Client,
    testing::virtual_time::{
        Inspect,
        faults::Cluster,
        machines::Process,
        name_list::{NameList, Queries, Standing, command},
        network::address,
        platform::has_current_process_ended,
        random::Random,
    },
};

/// Lets disks fill up, and is still short enough for a batch.
const PADDING_BYTES: usize = 300;

/// How often a command with an idempotency key is sent at most.
const REPEATS_MAX: u64 = 4;

/// How long after its deadline a call may end. These are four ticks of a lean node.
const OVERTIME_MAX: Duration = Duration::from_secs(1);

/// How long a cluster may take to answer after its faults have ended.
pub(super) const RECOVERY: Duration = Duration::from_secs(60);

/// The way by which calls reach the list.
#[derive(Clone)]
pub(super) struct NameCaller {
    service: Rc<Service>,
    client: Client<NameList>,
    /// The process with which the calls die. An external client has none.
    process: Option<Process>,
    deadline: Duration,
}

impl NameCaller {
    pub(super) fn on(service: &Rc<Service>, host: &Host) -> Self {
        let process = Some(host.process.clone());
        Self { service: Rc::clone(service), client: host.names(), process, deadline: RECOVERY }
    }

    /// Connects from the machine of an external client.
    pub(super) async fn connect(service: &Rc<Service>, machine: u64) -> Result<Self> {
        let addresses = service.nodes().into_iter().map(|node| address(node).to_string());
        let surroundings = service.machines.surroundings(machine);
        let client = Client::<NameList>::connect(addresses, NAMES).within(surroundings).await?;
        Ok(Self { service: Rc::clone(service), client, process: None, deadline: RECOVERY })
    }

    pub(super) fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    pub(super) async fn call_at_random(mut self, random: &mut Random) {
        self.deadline = self.service.draw_time(200, 3_000, random);
        match random.between(0, 99) {
            0..40 => drop(self.read(random.fork()).await),
            40..72 => drop(self.add().await),
            72..92 => self.add_once(random).await,
            _ => self.add_burst(random).await,
        }
    }

    /// Adds names without waiting for the answers. The session may be opened while they wait.
    async fn add_burst(&self, random: &mut Random) {
        let results = Rc::new(RefCell::new(Vec::new()));
        let add_at = async |time| {
            sleep(time).await;
            let results = Rc::clone(&results);
            self.run(async move |caller| {
                let send = async |name| caller.send(name).await;
                let result = write(&caller.service, Key::NAMES, Effect::None, send).await;
                results.borrow_mut().push((Key::NAMES, result.clone()));
                result.map(drop)
            })
            .await
        };
        join_all(bursts::draw_times(random).into_iter().map(add_at)).await;
        drop(bursts::check(&self.service, results.take()));
    }

    /// Adds a new name. Like the other calls, this returns `None` if the caller dies.
    pub(super) async fn add(&self) -> Option<Result> {
        self.run(async |caller| {
            let send = async |name| caller.send(name).await;
            write(&caller.service, Key::NAMES, Effect::None, send).await.map(drop)
        })
        .await
    }

    async fn send(&self, name: u64) -> Result<Receipt> {
        let call = self.client.apply(&command(name, PADDING_BYTES)).deadline(self.deadline);
        // Most calls ask for no token, since that keeps a command out of batches.
        if !name.is_multiple_of(3) {
            return Ok(self.check_answer(name, call.await?));
        }
        let (standing, token) = call.token().await?;
        self.service.model.borrow_mut().on_token(Key::NAMES, token, standing.length);
        Ok(self.check_answer(name, standing))
    }

    /// Repeats a command with an idempotency key until it is answered. Some attempts go through two
    /// nodes at once.
    async fn add_once(&self, random: &mut Random) {
        let service = &self.service;
        let length_before = service.model.borrow().length(Key::NAMES);
        let name = service.model.borrow_mut().begin(Key::NAMES, Effect::None);
        let attempt = async move |caller: Self| {
            let call = caller.client.apply(&command(name, PADDING_BYTES)).key(name.to_string());
            let receipt = caller.check_answer(name, call.deadline(caller.deadline).await?);
            caller.service.model.borrow_mut().on_receipt(Key::NAMES, name, length_before, receipt);
            Ok(())
        };
        let mut is_refused = true;
        for _ in 0..REPEATS_MAX {
            let mut callers = Vec::from_iter(self.process.is_none().then(|| self.clone()));
            for host in (0..2).filter_map(|_| service.any_host(random)) {
                callers.push(Self { deadline: self.deadline, ..Self::on(service, &host) });
            }
            callers.truncate(if random.chance(300) { 2 } else { 1 });
            for result in join_all(callers.iter().map(|caller| caller.run(attempt))).await {
                match result {
                    Some(Ok(())) => return,
                    Some(Err(error)) => is_refused &= error.outcome() == Outcome::NotApplied,
                    None => is_refused = false,
                }
            }
            sleep(service.draw_time(0, 200, random)).await;
        }
        if is_refused {
            service.model.borrow_mut().refuse(name);
        }
    }

    async fn read(&self, mut random: Random) -> Option<Result> {
        self.run(async move |caller| {
            let service = &caller.service;
            let asked = service.model.borrow_mut().new_id();
            let query =
                caller.client.answer(&Queries::Standing { asked }).deadline(caller.deadline);
            let read = read_at_any_level(service, Key::NAMES, query, Standing::end, &mut random);
            caller.check_answer(asked, read.await?);
            Ok(())
        })
        .await
    }

    pub(super) async fn read_by_lease(&self) -> Option<Result> {
        self.run(async |caller| {
            let model = &caller.service.model;
            let length_before = model.borrow().length(Key::NAMES);
            let query = caller.client.answer(&Queries::Standing { asked: 0 });
            let standing = query.lease().deadline(caller.deadline).await?;
            model.borrow_mut().on_read(Key::NAMES, length_before, standing.end());
            Ok(())
        })
        .await
    }

    /// Checks an answer to the call with this id. Returns it in the form that accounts reply in.
    fn check_answer(&self, id: u64, standing: Standing) -> Receipt {
        assert_eq!(standing.of, id, "a call gets the answer to another call");
        self.service.model.borrow_mut().on_digest(standing.length, standing.digest);
        Receipt { position: standing.length, number: 0, sequence: 0 }
    }

    /// Makes one call in the caller's process, and checks its duration and its error.
    async fn run(&self, call: impl AsyncFnOnce(Self) -> Result + 'static) -> Option<Result> {
        let caller = self.clone();
        let checked = async move {
            let began = Instant::now();
            let paused_before = caller.paused_time();
            let result = call(caller.clone()).await;
            let took = began.elapsed() - (caller.paused_time() - paused_before);
            if !has_current_process_ended() {
                caller.check_end(&result, took);
            }
            result
        };
        match &self.process {
            Some(process) => process.run(checked).await,
            None => Some(checked.await),
        }
    }

    fn paused_time(&self) -> Duration {
        self.process.as_ref().map_or(Duration::ZERO, |process| process.run_state.paused_time())
    }

    fn check_end(&self, result: &Result, took: Duration) {
        let deadline = self.deadline;
        assert!(took <= deadline + OVERTIME_MAX, "a call takes {took:?}, and has {deadline:?}");
        let Err(error) = result else {
            return self.service.machines.count(match self.process {
                Some(_) => "call to the names",
                None => "call to the names of an external client",
            });
        };
        // No session or key is old enough to expire.
        let is_expected = match error.code() {
            Code::NoLeader | Code::Deadline | Code::Busy | Code::StorageFull | Code::Stopping => {
                true
            }
            // `reads.rs` checks that these fit the level of the read.
            Code::Behind | Code::TooStale | Code::NoLeases => true,
            // The node may be about to join or to leave.
            Code::NoPart => !self.service.plan.is_lean,
            // No replica runs the commands of another build again.
            Code::GroupStopped => {
                self.service.is_update_disorderly.get() && error.message().contains("another build")
            }
            _ => false,
        };
        assert!(is_expected, "a call to the names fails: {error}");
    }
}

/// Returns the state of a node's own replica.
pub(super) async fn state_on(host: &Host) -> Option<NameList> {
    host.names().addr().send(Inspect::default()).await.ok().flatten()
}

/// Checks that every node answers a command and a query, and that all replicas reach one state with
/// all that callers have seen. Returns that state.
pub(super) async fn check_recovery(service: &Rc<Service>) -> NameList {
    for node in service.nodes() {
        let host = service.await_host(node).await;
        let added = NameCaller::on(service, &host).add().await;
        assert_eq!(added, Some(Ok(())), "node {node} does not answer a command");
        let length_before = service.model.borrow().length(Key::NAMES);
        let query = host.names().answer(&Queries::Standing { asked: node }).deadline(RECOVERY);
        let standing = query.await.expect("each node answers a query");
        service.model.borrow_mut().on_read(Key::NAMES, length_before, standing.end());
    }
    let state = await_equal_states(service, NAMES, state_on).await;
    service.model.borrow().check_names(state.names());
    state
}
