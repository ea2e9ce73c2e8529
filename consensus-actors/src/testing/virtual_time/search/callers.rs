//! The callers of the program. Most run on a node, as the handler of a route would, and die with
//! it. The others are external clients.

use std::{cell::Cell, rc::Rc, time::Duration};

use consensus_actors::{Call, Code, Family, Result, eventual::Level, transaction::CommitProtocol};
use consensus_core::Outcome;
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

use super::{
    bursts,
    desks::Desks,
    erasure,
    lookups::{find_transaction, look_up},
    model::{Effect, Key},
    name_calls::NameCaller,
    operator, partitions, payments,
    plan::{COMMAND_BYTES, LONG_KEY_BYTES},
    program::{Account, AccountClient, Errand, FAMILIES, Handles, PageClient, Receipt},
    reads::{read_at_any_level, write_and_read_everywhere},
    service::{Host, Service},
    sessions, tours, trip_orders, workflows,
};
use crate::{
    base::sync::lock,
    config::protocols::Protocol,
    testing::virtual_time::{
        faults::{Cluster, Fault},
        machines::client_machine,
        network::address,
        platform::spawn,
        random::Random,
    },
    transactions::Transaction,
};

/// How many callers run on nodes.
const CALLERS: usize = 4;

/// How many callers compete for the keys of tours.
const TOUR_CALLERS: usize = 3;

/// The number of the first external client of the list of names.
const FIRST_NAME_CLIENT: u64 = 20;

/// The padding that nearly fills a command.
const PADDING_BYTES: usize = COMMAND_BYTES - LONG_KEY_BYTES - 100;

/// A kind of work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Note,
    /// A linearizable query. One more caller then reads at all levels.
    Read,
    /// A command with an idempotency key, which is repeated on other nodes.
    NoteOnce,
    /// A command of the new release.
    NewCommand,
    /// A command that nearly reaches the limit.
    LargeCommand,
    Transfer,
    /// A transaction that only reads, and sums up the money.
    Audit,
    /// A transaction with services, under any of the commit protocols.
    Booking,
    /// A watched query, and a read from the local replica after a token.
    Watch,
    Message,
    Mail,
    /// A message to a sink that reports back. One more caller then fills outboxes with these.
    Payment,
    Timer,
    /// A scan, or a lookup in an index.
    Scan,
    Saga,
    Decision,
    /// A command to the eventual family, which a watch must see.
    Visit,
    /// Calls in a session, each on another node.
    Session,
    /// Commands, queries, transactions, scans, lookups and watches of a client from `connect`.
    Connect,
}

impl Work {
    pub(super) const ALL: [Self; 19] = [
        Self::Note,
        Self::Read,
        Self::NoteOnce,
        Self::NewCommand,
        Self::LargeCommand,
        Self::Transfer,
        Self::Audit,
        Self::Booking,
        Self::Watch,
        Self::Message,
        Self::Mail,
        Self::Payment,
        Self::Timer,
        Self::Scan,
        Self::Saga,
        Self::Decision,
        Self::Visit,
        Self::Session,
        Self::Connect,
    ];

    pub(super) fn is_possible_under(self, protocol: Protocol) -> bool {
        let needs_trust = matches!(
            self,
            Self::Message | Self::Mail | Self::Payment | Self::Saga | Self::Connect | Self::Booking
        );
        !(needs_trust && protocol == Protocol::Pbft)
    }
}

/// The running callers of a cluster.
pub(super) struct Callers {
    must_stop: Rc<Cell<bool>>,
    tasks: Vec<JoinHandle<()>>,
    /// These are aborted, since sagas, runs and erasures must cope with a caller that goes away.
    endless_tasks: Vec<JoinHandle<()>>,
}

impl Callers {
    pub(super) fn start(service: &Rc<Service>, mut random: Random) -> Self {
        let must_stop = Rc::new(Cell::new(false));
        let mut new_caller = || Caller {
            service: Rc::clone(service),
            must_stop: Rc::clone(&must_stop),
            random: random.fork(),
        };
        let plan = &service.plan;
        let mut tasks = Vec::new();
        if !plan.work.is_empty() {
            tasks.extend((0..CALLERS).map(|_| spawn(new_caller().call_on_nodes())));
        }
        let has_client = plan.work.contains(&Work::Connect);
        if has_client {
            tasks.push(spawn(new_caller().call_from_outside()));
        }
        if plan.work.contains(&Work::Read) {
            tasks.push(spawn(new_caller().read_on_all_nodes()));
        }
        if plan.work.contains(&Work::Payment) {
            tasks.push(spawn(new_caller().fill_outboxes()));
        }
        // Only a lost frame lets a command overtake another, and few calls meet one.
        if !plan.work.is_empty() && plan.faults.contains(&Fault::BadNetwork) {
            tasks.push(spawn(new_caller().send_bursts()));
        }
        // In a lean cluster, the names and the trips are all the work there is.
        let caller_count = if plan.is_lean { CALLERS } else { 1 };
        let client_count = if plan.is_lean { 2 } else { u64::from(has_client) };
        if plan.has_name_list {
            tasks.extend((0..caller_count).map(|_| spawn(new_caller().call_names_on_nodes())));
            for client in 0..client_count {
                let machine = client_machine(FIRST_NAME_CLIENT + service.generation + client);
                tasks.push(spawn(new_caller().call_names_from(machine)));
            }
        }
        if plan.has_keyspace {
            tasks.extend(partitions::start_callers(service, &must_stop, &mut random));
        }
        let mut endless_tasks = Vec::new();
        if plan.has_trips {
            let transfer_within = plan.election_timeout() * 12;
            endless_tasks = trip_orders::start(service, caller_count, transfer_within, &mut random);
            for _ in 0..TOUR_CALLERS {
                endless_tasks.push(spawn(tours::keep_ordering(Rc::clone(service), random.fork())));
            }
        }
        if plan.has_workflows {
            endless_tasks.extend(workflows::start_callers(service, &mut random));
        }
        if plan.has_people {
            endless_tasks.extend(erasure::start_callers(service, &mut random));
        }
        Self { must_stop, tasks, endless_tasks }
    }

    /// Lets callers work for as long as `phase` lasts.
    pub(super) async fn during(service: &Rc<Service>, random: Random, phase: impl Future) {
        let callers = Self::start(service, random);
        phase.await;
        callers.stop().await;
    }

    /// Waits for the calls under way.
    pub(super) async fn stop(self) {
        self.must_stop.set(true);
        self.endless_tasks.iter().for_each(JoinHandle::abort);
        for task in self.tasks {
            task.await.expect("a caller comes to an end");
        }
    }
}

struct Caller {
    service: Rc<Service>,
    must_stop: Rc<Cell<bool>>,
    random: Random,
}

impl Caller {
    async fn call_on_nodes(mut self) {
        while !self.must_stop.get() {
            sleep(Duration::from_millis(self.random.between(1, 200))).await;
            let work = self.random.pick(&self.service.plan.work);
            if work == Work::NoteOnce {
                self.note_once().await;
            } else if let Some(host) = self.host_with_all_families() {
                let call = call(Rc::clone(&self.service), host.handles, work, self.random.fork());
                match host.process.run(call).await {
                    Some(Ok(what)) => self.service.machines.count(what),
                    Some(Err(error)) => tracing::debug!(target: "caller", "{work:?}: {error}"),
                    None => self.service.machines.count("call whose caller died"),
                }
            }
        }
    }

    async fn send_bursts(mut self) {
        while !self.must_stop.get() {
            sleep(Duration::from_millis(self.random.between(1, 200))).await;
            let Some(host) = self.host_with_all_families() else { continue };
            let service = Rc::clone(&self.service);
            let mut random = self.random.fork();
            let key = random.pick(&service.keys());
            let families = host.handles.families;
            let burst =
                async move { bursts::to_accounts(&service, &families, key, &mut random).await };
            host.process.run(burst).await;
        }
    }

    async fn read_on_all_nodes(mut self) {
        while !self.must_stop.get() {
            sleep(Duration::from_millis(self.random.between(1, 200))).await;
            write_and_read_everywhere(&self.service, &mut self.random).await;
        }
    }

    async fn fill_outboxes(mut self) {
        lock(&self.service.outside).provider.are_locks_avoided = false;
        while !self.must_stop.get() {
            if self.random.chance(30)
                && let Some(host) = self.host_with_all_families()
            {
                payments::play_outage(&self.service, &host, &mut self.random).await;
            }
            sleep(Duration::from_millis(200)).await;
        }
        lock(&self.service.outside).provider.are_locks_avoided = true;
    }

    async fn call_names_on_nodes(mut self) {
        while !self.must_stop.get() {
            sleep(self.service.draw_time(20, 1_000, &mut self.random)).await;
            if let Some(host) = self.service.any_host(&mut self.random) {
                NameCaller::on(&self.service, &host).call_at_random(&mut self.random).await;
            }
        }
    }

    async fn call_names_from(mut self, machine: u64) {
        self.service.machines.add(machine);
        let mut connected = None;
        while !self.must_stop.get() {
            sleep(self.service.draw_time(20, 1_000, &mut self.random)).await;
            match connected.clone() {
                None => connected = NameCaller::connect(&self.service, machine).await.ok(),
                Some(caller) => caller.call_at_random(&mut self.random).await,
            }
        }
    }

    fn host_with_all_families(&mut self) -> Option<Host> {
        let host = self.service.any_host(&mut self.random);
        host.filter(|host| host.handles.families.len() == FAMILIES.len())
    }

    /// Sends one command to several nodes in turn, under the same idempotency key.
    async fn note_once(&mut self) {
        let service = Rc::clone(&self.service);
        let key = self.random.pick(&service.keys());
        // One state must not fill the table of its group, because no split could relieve it.
        let limit = service.plan.idempotency_keys_max / 3;
        if !service.model.borrow_mut().take_idempotency_key(key, limit) {
            return;
        }
        let length_before = service.model.borrow().length(key);
        let id = service.model.borrow_mut().begin(key, Effect::None);
        let mut is_refused = true;
        for _ in 0..self.random.between(1, 3) {
            let Some(host) = self.host_with_all_families() else { continue };
            let call = account(&service, &host.handles.families, key).note(id).key(id.to_string());
            match host.process.run(call.into_future()).await {
                Some(Ok(receipt)) => {
                    service.machines.count("command with an idempotency key");
                    service.model.borrow_mut().on_receipt(key, id, length_before, receipt);
                    is_refused = false;
                }
                Some(Err(error)) => is_refused &= error.outcome() == Outcome::NotApplied,
                None => is_refused = false,
            }
        }
        if is_refused {
            service.model.borrow_mut().refuse(id);
        }
    }

    async fn call_from_outside(mut self) {
        let service = Rc::clone(&self.service);
        service.machines.add(client_machine(service.generation));
        let mut family = None;
        while !self.must_stop.get() {
            sleep(Duration::from_millis(self.random.between(1, 200))).await;
            let Some(connected) = &family else {
                family = connect(&service).await.ok();
                continue;
            };
            let key = Key { family: 0, ..self.random.pick(&service.keys()) };
            let account = connected.at(service.text_of(key));
            let families = std::slice::from_ref(connected);
            let done = match self.random.between(0, 11) {
                0 => transfer(&service, families, &mut self.random).await,
                1 => scan(&service, families, 0, &mut self.random).await,
                2 => watch(&service, &account, key).await,
                3 => bursts::to_accounts(&service, families, key, &mut self.random).await,
                4..=6 => write(&service, key, Effect::None, |id| account.note(id)).await.map(drop),
                7 => look_up(&service, connected, 0, &mut self.random).await,
                _ => {
                    let query = account.end();
                    read_at_any_level(&service, key, query, |end| *end, &mut self.random)
                        .await
                        .map(drop)
                }
            };
            if done.is_ok() {
                service.machines.count("call of an external client");
            }
        }
    }
}

/// Connects to the first family from the machine of the external client.
pub(super) async fn connect(service: &Service) -> Result<Family<Account>> {
    let addresses = service.nodes().into_iter().map(|node| address(node).to_string());
    let surroundings = service.machines.surroundings(client_machine(service.generation));
    AccountClient::connect(addresses, FAMILIES[0]).within(surroundings).family().await
}

pub(super) fn account(service: &Service, families: &[Family<Account>], key: Key) -> AccountClient {
    families[key.family].at(service.text_of(key))
}

/// Makes one call on a node, to any key. Returns what to count.
pub(super) async fn call(
    service: Rc<Service>,
    handles: Handles,
    work: Work,
    mut random: Random,
) -> Result<&'static str> {
    let key = random.pick(&service.keys());
    call_key(service, handles, key, work, random).await
}

/// Like [`call`], but work on a single state goes to `key`.
pub(super) async fn call_key(
    service: Rc<Service>,
    handles: Handles,
    key: Key,
    work: Work,
    mut random: Random,
) -> Result<&'static str> {
    let other = random.pick(&service.keys());
    let account = account(&service, &handles.families, key);
    let send = async |effect, what, command: &dyn Fn(u64) -> Call<Receipt>| {
        write(&service, key, effect, command).await.map(|_| what)
    };
    match work {
        Work::Note if random.chance(100) => {
            let id = service.model.borrow_mut().begin(key, Effect::None);
            service.model.borrow_mut().refuse(id);
            assert_eq!(account.regret(id).await?, Err(id));
            Ok("atomic command that fails")
        }
        Work::Note if random.chance(300) => {
            let burst = bursts::to_accounts(&service, &handles.families, key, &mut random);
            burst.await.map(|()| "command")
        }
        Work::Note | Work::NoteOnce | Work::Connect => {
            send(Effect::None, "command", &|id| account.note(id)).await
        }
        Work::NewCommand => send(Effect::None, "new command", &|id| account.touch_anew(id)).await,
        Work::LargeCommand => {
            let pad = |id| account.pad(id, "p".repeat(PADDING_BYTES), false);
            send(Effect::None, "large command", &pad).await
        }
        Work::Message => {
            let forward = |id| account.forward(id, other.family as u8, service.text_of(other));
            send(Effect::Message(other), "message", &forward).await
        }
        Work::Mail => send(Effect::Mail, "message to a sink", &|id| account.mail(id)).await,
        Work::Timer => {
            let after = Duration::from_millis(random.between(1, 4_000));
            send(Effect::Timer, "timer", &|id| account.remind(id, after)).await
        }
        Work::Read => read(&service, &account, key).await.map(|()| "query"),
        Work::Transfer => {
            transfer(&service, &handles.families, &mut random).await.map(|()| "transaction")
        }
        Work::Audit => audit(&service, &handles.families).await.map(|()| "transaction that reads"),
        Work::Booking => book(&service, &handles, &mut random).await,
        Work::Watch => watch(&service, &account, key).await.map(|()| "watch"),
        Work::Scan if random.chance(500) => {
            let accounts = &handles.families[key.family];
            look_up(&service, accounts, key.family, &mut random).await.map(|()| "lookup")
        }
        Work::Scan => {
            scan(&service, &handles.families, key.family, &mut random).await.map(|()| "scan")
        }
        Work::Saga => {
            let id = service.model.borrow_mut().new_id();
            let errands = handles.sagas.expect("the plan has sagas only where they are hosted");
            drop(errands.start(Errand { id }).await?);
            service.model.borrow_mut().errands.insert(id);
            Ok("saga")
        }
        Work::Payment => {
            let report = payments::any_report(&service, key, &mut random);
            payments::pay(&service, &handles.families, key, report).await.map(|()| "payment")
        }
        Work::Decision => decide(&service, &handles, &mut random).await.map(|()| "decision"),
        Work::Visit => {
            let Some(pages) = handles.pages else { return Ok("nothing") };
            visit(&service, &pages.at(service.generation.to_string())).await?;
            Ok("eventual command")
        }
        Work::Session => sessions::call(&service, &handles, &mut random).await,
    }
}

pub(super) async fn decide(service: &Service, handles: &Handles, random: &mut Random) -> Result {
    // Callers compete for a few names, and new ones keep coming, so some are decided late in a run.
    let first_name = service.machines.moment() / 1_500;
    let name = format!("name-{}", first_name + random.between(0, 5));
    let proposal = service.model.borrow_mut().new_id();
    let value = handles.node.decide(&name, &proposal).await?;
    service.model.borrow_mut().on_decision(name, value);
    Ok(())
}

/// Visits a page. A watch from before must then show this visit, and must never go back.
async fn visit(service: &Service, page: &PageClient) -> Result {
    let mut watch = page.visits().watch().await?;
    service.model.borrow_mut().visits_attempted += 1;
    let visits = page.visit().write(Level::Quorum).await?;
    service.model.borrow_mut().visits_acknowledged += 1;
    let mut seen = None;
    while seen < Some(visits) {
        let next = watch.try_next().await?;
        assert!(next > seen, "a watch shows {next:?} visits after {seen:?}");
        seen = next;
    }
    Ok(())
}

/// Sends a command with a new id, and checks its result. Returns the id and the reply.
pub(super) async fn write<C: IntoFuture<Output = Result<Receipt>>>(
    service: &Service,
    key: Key,
    effect: Effect,
    command: impl FnOnce(u64) -> C,
) -> Result<(u64, Receipt)> {
    let length_before = service.model.borrow().length(key);
    let id = service.model.borrow_mut().begin(key, effect);
    let result = command(id).await;
    tracing::debug!(target: "caller", "operation {id} on {key:?} with {effect:?}: {result:?}");
    let receipt = result.inspect_err(|error| record_failure(service, id, error.outcome()))?;
    service.model.borrow_mut().on_receipt(key, id, length_before, receipt);
    Ok((id, receipt))
}

fn record_failure(service: &Service, id: u64, outcome: Outcome) {
    if outcome == Outcome::NotApplied {
        service.machines.count("call not applied");
        service.model.borrow_mut().refuse(id);
    } else {
        service.machines.count("call of unknown outcome");
    }
}

async fn read(service: &Service, account: &AccountClient, key: Key) -> Result {
    let length_before = service.model.borrow().length(key);
    let id = service.model.borrow_mut().begin_read();
    let (length, last) = account.end().await?;
    service.model.borrow_mut().on_read(key, length_before, (length, last));
    service.model.borrow_mut().end_read(id, [(key, length)]);
    Ok(())
}

/// Watches an account, and changes it. The watch must bring no older state than one that is known,
/// and a read after a later token must see the command.
async fn watch(service: &Service, account: &AccountClient, key: Key) -> Result {
    let mut length_seen = service.model.borrow().length(key);
    let mut answers = account.end().watch().await?;
    let (_, receipt) = write(service, key, Effect::None, |id| account.touch(id)).await?;
    while length_seen < receipt.position {
        let Ok(next) = timeout(Duration::from_secs(2), answers.try_next()).await else { break };
        let Some(end) = next? else { break };
        service.model.borrow_mut().on_read(key, length_seen, end);
        length_seen = end.0;
    }
    let (_, token) = account.end().token().await?;
    let end = account.end().after(token).await?;
    service.model.borrow_mut().on_read(key, receipt.position, end);
    Ok(())
}

/// Reads all accounts that have money in one transaction. Their sum must be zero at any time.
pub(super) async fn audit(service: &Service, families: &[Family<Account>]) -> Result {
    let keys = service.keys().into_iter().filter(|key| key.is_transactional());
    let queries = keys.clone().map(|key| account(service, families, key).statement());
    let id = service.model.borrow_mut().begin_read();
    let (statements,) = families[0].transaction().calls(queries).commit().await?;
    let lengths = statements.iter().map(|(notes, _)| notes.len() as u64);
    service.model.borrow_mut().end_read(id, keys.zip(lengths));
    let cents: i64 = statements.iter().map(|(_, cents)| cents).sum();
    let is_right = cents == 0 || !service.model.borrow().is_money_constant();
    assert!(is_right, "a transaction sees {cents} cents in all accounts together");
    Ok(())
}

/// Books an operation at both desks. Under two-phase commit, an account notes it too.
async fn book(service: &Service, handles: &Handles, random: &mut Random) -> Result<&'static str> {
    let (protocol, counted) = random.pick(&[
        (CommitProtocol::TwoPhaseCommit, "transaction with services"),
        (CommitProtocol::PaxosCommit, "Paxos Commit"),
        (CommitProtocol::ThreePhaseCommit, "three-phase commit"),
    ]);
    let has_group = protocol == CommitProtocol::TwoPhaseCommit;
    let key = Key { number: 1, ..random.pick(&service.keys()) };
    let id = match has_group {
        true => service.model.borrow_mut().begin(key, Effect::None),
        false => service.model.borrow_mut().new_id(),
    };
    service.model.borrow_mut().bookings.insert(id, Outcome::Unknown);
    tracing::debug!(target: "caller", "operation {id} begins with {protocol:?}");
    let [front, back] = Desks::branches(&handles.node, id);
    let transaction = handles.node.transaction().protocol(protocol).branch(front).branch(back);
    let result = if has_group {
        let note = account(service, &handles.families, key).change(id, 0);
        transaction.call(note).commit().await.map(drop)
    } else {
        transaction.commit().await.map(drop)
    };
    let outcome = result.as_ref().map_or_else(|error| error.outcome(), |()| Outcome::Applied);
    service.model.borrow_mut().bookings.insert(id, outcome);
    result.map(|()| counted)
}

/// How a transaction gives its idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyForm {
    Unscoped,
    Transitional,
    Scoped,
}

impl KeyForm {
    /// Returns the forms of two calls that must find each other's key.
    fn pair(id: u64) -> [Self; 2] {
        match id % 5 {
            0 => [Self::Unscoped; 2],
            1 => [Self::Unscoped, Self::Transitional],
            2 => [Self::Transitional, Self::Scoped],
            _ => [Self::Scoped; 2],
        }
    }

    pub(super) fn add_key<T>(
        self,
        transaction: Transaction<T>,
        id: u64,
        scope: &AccountClient,
    ) -> Transaction<T> {
        let transaction = transaction.key(id.to_string());
        match self {
            Self::Unscoped => transaction,
            Self::Transitional => transaction.transitional_scope(scope),
            Self::Scoped => transaction.scope(scope),
        }
    }
}

/// Moves money between two random accounts of these families.
pub(super) async fn transfer(
    service: &Service,
    families: &[Family<Account>],
    random: &mut Random,
) -> Result {
    let mut keys = service.keys();
    keys.retain(|key| key.is_transactional() && key.family < families.len());
    random.shuffle(&mut keys);
    let [from, to] = [keys[0], keys[1]];
    let lengths_before = [from, to].map(|key| service.model.borrow().length(key));
    let id = service.model.borrow_mut().begin(from, Effect::Transfer(to));
    let cents = random.between(1, 100) as i64;
    let has_key = service.plan.idempotency_keys_max > 1_000 && random.chance(300);
    let [form, other_form] = KeyForm::pair(id);
    // The previous release stores no refusal, and a key's other form is not bound by it.
    let is_refusal_final = has_key && !service.plan.begins_outdated && form == other_form;
    let may_be_refused = is_refusal_final && id.is_multiple_of(2);
    let commit = async |families: &[Family<Account>], form: KeyForm| {
        let payer = account(service, families, from);
        let debit = if may_be_refused {
            payer.change_if_covered(id, -cents)
        } else {
            payer.change(id, -cents)
        };
        let transaction = families[0]
            .transaction()
            .call(debit)
            .call(account(service, families, to).change(id, cents));
        let transaction = if has_key { form.add_key(transaction, id, &payer) } else { transaction };
        let result = transaction.commit().await;
        let is_refused = result.as_ref().is_err_and(|error| error.code() == Code::Refused);
        assert!(
            may_be_refused || !is_refused,
            "transaction {id} is refused because of its own commit"
        );
        if is_refused {
            // The model checks that no copy of the request takes effect, earlier or later.
            service.model.borrow_mut().refuse(id);
        }
        result
    };
    let other_host =
        service.any_host(random).filter(|host| host.handles.families.len() >= families.len());
    let result = match other_host {
        Some(other) if has_key && random.chance(500) => {
            race(commit(families, form), commit(&other.handles.families, other_form)).await
        }
        Some(_) | None => commit(families, form).await,
    };
    tracing::debug!(target: "caller", "transaction {id} from {from:?} to {to:?}: {result:?}");
    if result.as_ref().is_err_and(|error| error.code() == Code::Refused) {
        // This call stands for a copy that was held up until the account could pay.
        note_on(service, families, from).await?;
        let late = commit(families, form).await;
        assert!(late.is_err(), "transaction {id} commits after its refusal");
        service.machines.count("refused transaction repeated by its key");
        return Ok(());
    }
    let (paid, received) =
        result.inspect_err(|error| record_failure(service, id, error.outcome()))?;
    service.model.borrow_mut().on_receipt(from, id, lengths_before[0], paid);
    service.model.borrow_mut().on_receipt(to, id, lengths_before[1], received);
    if service.plan.work.contains(&Work::Scan) && random.chance(300) {
        find_transaction(service, &families[from.family], from, id, paid.position).await?;
    }
    if has_key && random.chance(500) {
        let (paid_again, received_again) = commit(families, form).await?;
        assert_eq!(
            [paid_again.position, received_again.position],
            [paid.position, received.position]
        );
        service.machines.count("transaction repeated by its key");
    }
    Ok(())
}

async fn note_on(service: &Service, families: &[Family<Account>], key: Key) -> Result {
    let account = account(service, families, key);
    write(service, key, Effect::None, |id| account.note(id)).await.map(drop)
}

/// Makes the same call through two nodes at once. Returns the more telling result.
async fn race<T, F: Future<Output = Result<T>>>(first: F, second: F) -> Result<T> {
    match tokio::join!(first, second) {
        (Err(first), second) if second.is_ok() || first.outcome() == Outcome::NotApplied => second,
        (first, _) => first,
    }
}

/// Scans a family in pages. Each key that had a state before must be listed once.
async fn scan(
    service: &Service,
    families: &[Family<Account>],
    family: usize,
    random: &mut Random,
) -> Result {
    let lengths_before = service.model.borrow().lengths();
    let mut listed = Vec::new();
    let is_descending = !lengths_before.values().sum::<u64>().is_multiple_of(2);
    let mut cursor = None;
    loop {
        let scan = families[family].scan().resume(cursor);
        let scan = if is_descending { scan.descending() } else { scan };
        let page = scan.limit(random.between(1, 6) as usize).query(|account| account.end()).await?;
        for (text, end) in page.items {
            let key = Service::key_of(family, &text);
            let length_before = lengths_before.get(&key).copied().unwrap_or_default();
            service.model.borrow_mut().on_read(key, length_before, end);
            listed.push(key);
        }
        let Some(next) = page.next else { break };
        cursor = Some(next);
    }
    if is_descending {
        listed.reverse();
    }
    assert!(listed.is_sorted_by(|one, next| one < next), "a scan lists {listed:?}");
    for (key, length) in lengths_before {
        let must_be_listed = key.family == family && length > 0;
        assert!(!must_be_listed || listed.contains(&key), "a scan misses {key:?}");
    }
    Ok(())
}

/// Creates the large states and the many regions that the plan asks for, before any fault.
pub(super) async fn prepare_keys(service: &Rc<Service>, mut random: Random) {
    let host = service.hosts().swap_remove(0);
    if service.plan.has_many_regions {
        for key in service.keys() {
            operator::split_at(service, &host, key).await;
        }
    }
    for _ in 0..service.plan.large_states {
        grow(service, &host, random.pick(&service.keys()), service.plan.large_bytes).await;
    }
}

/// Lets the state of a key grow by about `bytes`.
pub(super) async fn grow(service: &Service, host: &Host, key: Key, bytes: usize) {
    send_padding(service, host, key, bytes, true).await;
}

/// Writes a journal file's worth of commands to a key, and leaves its state small.
pub(super) async fn fill_journals(service: &Service, host: &Host, key: Key) {
    send_padding(service, host, key, service.plan.segment_bytes() as usize, false).await;
}

/// Sends large commands until they have `bytes` together, or one fails.
async fn send_padding(service: &Service, host: &Host, key: Key, bytes: usize, grows: bool) {
    let account = account(service, &host.handles.families, key);
    for _ in 0..bytes.div_ceil(PADDING_BYTES) {
        let pad = |id| account.pad(id, "p".repeat(PADDING_BYTES), grows);
        if write(service, key, Effect::None, pad).await.is_err() {
            return;
        }
    }
}
