//! `load`: places orders while processes are killed, and audits the books at the end.

use std::{
    collections::BTreeMap,
    path::Path,
    process::ExitCode,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use consensus_actors::{Error, Result};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{
    Load, ShopSettings,
    audit::{Books, CheckoutOutcome, CustomerResult, audit},
    checkout::Purchase,
    client::{agent, get, post},
    draw::{draw, one_of},
    fleet::{CHECK_INTERVAL, Fleet, answers},
    layout::{Layout, Member, Service},
    orders::CHECKOUT,
    report::{Kills, Report},
    say,
    shipping::{Database, describe_store},
    stock::SKUS,
};

/// The timeout of a customer's request to a node. It is longer than the time after which a node
/// answers that the order is still in progress.
const CUSTOMER_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before a customer asks another node.
const PAUSE: Duration = Duration::from_millis(50);

/// The polling interval of customers that wait to place an order, and of the next kill.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The maximum time for all processes to start.
const START_TIME_LIMIT: Duration = Duration::from_secs(60);

/// The number of orders for each kill, if `--kills` is not given.
const ORDERS_PER_KILL: u32 = 50;

/// The state that all threads of a run share.
struct Run<'a> {
    options: &'a Load,
    seed: u64,
    layout: Layout,
    started: Instant,
    /// The number of orders that were started.
    next: AtomicU32,
    /// The number of orders that may be started before the next kill.
    allowed: AtomicU32,
    /// The results that customers received.
    results: Mutex<BTreeMap<String, CustomerResult>>,
    /// How often a customer had to repeat a request.
    repeats: AtomicU32,
}

/// Prepares ports, a temporary directory and shipping's database, if any, and runs the load and the
/// audit there. The exit code says whether the audit has passed. After a failure, or with `--keep`,
/// the data and logs stay for inspection.
pub(crate) fn run(options: &Load) -> Result<ExitCode> {
    let seed =
        options.seed.unwrap_or_else(|| draw(std::process::id().into(), "a seed") % 1_000_000);
    let layout = match options.base_port {
        Some(port) => Layout::new(port),
        None => Layout::free().ok_or_else(|| {
            Error::application("no free range of ports was found; choose one with --base-port")
        })?,
    };
    let mut folder = tempfile::Builder::new().prefix("orders-load-").tempdir()?;
    // An order has three units of one of four products on average, and a tenth of the orders is
    // declined. With this number of units, some of the last orders find the shelf empty.
    let shelf = (options.orders * 68 / 100).max(10);
    let settings = ShopSettings { decline: options.decline, seed, shelf };
    say(format_args!("seed {seed}; data and logs in {}", folder.path().display()));
    let database = options.stores.postgres.clone();
    let database = database.map(|database| database.for_data(folder.path())).transpose()?;
    say(describe_store(database.as_ref()));
    let system = actix_web::rt::System::new();
    if let Some(database) = &database {
        system.block_on(database.create())?;
    }
    let result = run_and_audit(options, seed, layout, settings, database.clone(), folder.path());
    let has_passed = matches!(result, Ok(true));
    if options.keep || !has_passed {
        folder.disable_cleanup(true);
        say(format_args!("data and logs are kept in {}", folder.path().display()));
    } else if let Some(database) = &database {
        system.block_on(database.drop_schema())?;
    }
    result.map(|has_passed| if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Starts all services, and lets customer threads place orders while this thread kills processes.
/// Then it compares the books with what the customers were told, and prints a report. Returns
/// whether all sagas have ended and the books agree.
fn run_and_audit(
    options: &Load,
    seed: u64,
    layout: Layout,
    settings: ShopSettings,
    database: Option<Database>,
    folder: &Path,
) -> Result<bool> {
    let shelf = settings.shelf;
    let in_database = database.is_some();
    let mut fleet = Fleet::start(layout, settings, database, folder)?;
    await_all_ready(layout, START_TIME_LIMIT)?;
    let run = Run {
        options,
        seed,
        layout,
        started: Instant::now(),
        next: AtomicU32::new(0),
        allowed: AtomicU32::new(0),
        results: Mutex::default(),
        repeats: AtomicU32::new(0),
    };
    let kills = thread::scope(|scope| {
        for _ in 0..options.in_flight {
            scope.spawn(|| run.place_orders());
        }
        let kills = run.kill_processes(&mut fleet);
        // Even after an error, the customers must finish, or the scope would never end.
        run.allow_orders(options.orders.into());
        kills
    })?;
    let duration = run.started.elapsed();
    let results = run.results.into_inner().unwrap_or_else(PoisonError::into_inner);
    await_all_ready(layout, START_TIME_LIMIT)?;
    let mut errors = unfinished_sagas(layout)?;
    let books = read_books(layout)?;
    fleet.end();
    errors.extend(audit(&results, &books, shelf));
    let report = Report {
        results: &results,
        books: &books,
        kills: &kills,
        errors: &errors,
        duration,
        repeats: run.repeats.into_inner(),
        in_database,
    };
    report.print();
    Ok(errors.is_empty())
}

impl Run<'_> {
    fn finished_orders(&self) -> u32 {
        let results = self.results.lock().unwrap_or_else(PoisonError::into_inner);
        u32::try_from(results.len()).unwrap_or(u32::MAX)
    }

    /// Acts as one customer: places one order after the other until all are placed, and records
    /// each result for the audit.
    fn place_orders(&self) {
        let agent = agent(CUSTOMER_TIMEOUT);
        loop {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            if number >= self.options.orders {
                return;
            }
            // `kill_processes` releases the orders in shares, so that some are left for each kill.
            while number >= self.allowed.load(Ordering::Relaxed) {
                thread::sleep(POLL_INTERVAL);
            }
            let id = format!("order-{number}");
            let purchase = self.purchase(&id);
            let outcome = self.order(&agent, &id, &purchase);
            let mut results = self.results.lock().unwrap_or_else(PoisonError::into_inner);
            results.insert(id, CustomerResult { purchase, outcome });
        }
    }

    /// Returns a random purchase.
    fn purchase(&self, id: &str) -> Purchase {
        let draw = |what: &str| draw(self.seed, &format!("{id} {what}"));
        let quantity = 1 + (draw("quantity") % 5) as u32;
        let cents = u64::from(quantity) * (100 + draw("price") % 900);
        let sku = one_of(&SKUS, self.seed, &format!("{id} sku")).unwrap_or_default().to_owned();
        Purchase { customer: format!("customer-{}", draw("customer") % 100), sku, quantity, cents }
    }

    /// Places an order on one random node after the other, since any may be down, until its result
    /// is known. The id stays the same, so only one checkout starts. If the order is refused or
    /// `--patience` runs out, it returns `Unknown` with the last answer, which the audit reports as
    /// an error.
    fn order(&self, agent: &ureq::Agent, id: &str, purchase: &Purchase) -> CheckoutOutcome {
        let nodes: Vec<_> = Service::Orders.members().collect();
        let body = serde_json::to_vec(purchase).unwrap_or_default();
        let deadline = Instant::now() + Duration::from_secs(self.options.patience);
        let mut last = String::new();
        for attempt in 0_u64.. {
            let node = one_of(&nodes, self.seed, &format!("{id} attempt {attempt}"));
            let Some(node) = node else { break };
            if Instant::now() >= deadline {
                break;
            }
            let url = format!("http://{}/orders/{id}", self.layout.http(node));
            let answer = post(agent, &url, &body);
            match &answer {
                Ok((200, body)) => {
                    if let Some(outcome) = read_outcome(body) {
                        return outcome;
                    }
                }
                // The order is in progress. The node has waited for it, so no pause is needed.
                Ok((202, _)) => {}
                Ok((429 | 500.., _)) | Err(_) => thread::sleep(PAUSE),
                // The order is refused, and a retry would not change that.
                Ok((_, body)) => {
                    let last = String::from_utf8_lossy(body).into_owned();
                    return CheckoutOutcome::Unknown { last };
                }
            }
            last = match answer {
                Ok((status, body)) => format!("{status} {}", String::from_utf8_lossy(&body)),
                Err(error) => error.to_string(),
            };
            self.repeats.fetch_add(1, Ordering::Relaxed);
        }
        CheckoutOutcome::Unknown { last }
    }

    /// Kills and restarts one process after the other, and returns the counts for the report.
    /// Before each kill it lets the customers start another share of the orders, so that the kill
    /// hits checkouts in progress.
    fn kill_processes(&self, fleet: &mut Fleet) -> Result<Kills> {
        let mut kills = Kills::default();
        let count = self.options.kills.unwrap_or(self.options.orders / ORDERS_PER_KILL);
        let share_start = |kill| u64::from(self.options.orders) * kill / u64::from(count.max(1));
        for kill in 0..u64::from(count) {
            let Some((process, ran_sagas)) = self.choose_process(kill) else { break };
            let share_end = share_start(kill + 1);
            let share = share_end - share_start(kill);
            let draw = |what: &str| draw(self.seed, &format!("kill {kill} {what}"));
            // Orders that start together run in step with each other. The random number of
            // completed orders and the random pause below let kills hit any step, while at least
            // half of the share is in progress.
            let orders = draw("after how many") % (share / 2).max(1);
            let kill_at = u64::from(self.finished_orders()) + orders;
            self.allow_orders(share_end);
            while u64::from(self.finished_orders()) < kill_at.min(share_end) {
                thread::sleep(POLL_INTERVAL);
            }
            thread::sleep(Duration::from_micros(draw("after how long") % 10_000));
            let killed_at = self.started.elapsed();
            let done = self.finished_orders();
            fleet.kill(process)?;
            thread::sleep(Duration::from_millis(200 + draw("for how long") % 1_000));
            fleet.start_one(process)?;
            // If two processes of a service are down, the service has no quorum. This run does not
            // test that, so it waits for the process.
            let deadline = Instant::now() + START_TIME_LIMIT;
            while !answers(self.layout, process) && Instant::now() < deadline {
                thread::sleep(CHECK_INTERVAL);
            }
            say(format_args!(
                "{:6.1} s: {done} orders have ended; killed {process}{}, back after {:.1} s",
                killed_at.as_secs_f64(),
                if ran_sagas { ", which ran the sagas" } else { "" },
                (self.started.elapsed() - killed_at).as_secs_f64(),
            ));
            kills.add(process.service, ran_sagas);
        }
        Ok(kills)
    }

    /// Raises the number of orders that may be started to `orders`.
    fn allow_orders(&self, orders: u64) {
        self.allowed.store(u32::try_from(orders).unwrap_or(u32::MAX), Ordering::Relaxed);
    }

    /// Returns the process to kill, and whether it was chosen because it runs the sagas. That is so
    /// every third time, to make another node take over checkouts in progress. Otherwise the choice
    /// is random. Returns `None` if no leader of the sagas is found in time.
    fn choose_process(&self, kill: u64) -> Option<(Member, bool)> {
        if kill % 3 != 2 {
            let all: Vec<Member> = Member::all().collect();
            return Some((one_of(&all, self.seed, &format!("kill {kill} whom"))?, false));
        }
        let deadline = Instant::now() + START_TIME_LIMIT;
        while Instant::now() < deadline {
            if let Some(leader) = saga_leader(self.layout) {
                return Some((leader, true));
            }
            thread::sleep(CHECK_INTERVAL);
        }
        None
    }
}

/// Reads how a checkout has ended from the answer to `POST /orders/{id}`. Returns `None` if the
/// body has no result that the audit knows; the customer then asks again.
fn read_outcome(body: &[u8]) -> Option<CheckoutOutcome> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let text = |name: &str| body.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    match &*text("standing") {
        "completed" => Some(CheckoutOutcome::Completed { parcel: text("parcel") }),
        "compensated" => Some(CheckoutOutcome::Compensated { cause: text("cause") }),
        "stuck" => {
            let cause = format!("{}: {}", text("step"), text("cause"));
            Some(CheckoutOutcome::Stuck { cause })
        }
        "abandoned" => Some(CheckoutOutcome::Stuck { cause: "it was abandoned".to_owned() }),
        _ => None,
    }
}

/// Waits until all processes answer.
fn await_all_ready(layout: Layout, timeout: Duration) -> Result {
    let deadline = Instant::now() + timeout;
    for member in Member::all() {
        while !answers(layout, member) {
            if Instant::now() > deadline {
                let message = format!("{member} does not answer; see its log for the reason");
                return Err(Error::application(message));
            }
            thread::sleep(CHECK_INTERVAL);
        }
    }
    Ok(())
}

/// Requests JSON from the nodes of a service in turn, and returns the first successful answer.
fn read<T: DeserializeOwned>(service: Service, url: impl Fn(Member) -> String) -> Result<T> {
    let agent = agent(CUSTOMER_TIMEOUT);
    let mut last = format!("{} has no node", service.name());
    for member in service.members() {
        match get(&agent, &url(member)) {
            Ok((200, body)) => return serde_json::from_slice(&body).map_err(Error::application),
            Ok((status, body)) => last = format!("{status} {}", String::from_utf8_lossy(&body)),
            Err(error) => last = error.to_string(),
        }
    }
    Err(Error::application(format!("{} does not answer: {last}", service.name())))
}

/// Returns the process that runs the sagas, if it is known.
fn saga_leader(layout: Layout) -> Option<Member> {
    let url = |member| format!("http://{}/v1/status", layout.admin(member));
    let status: Value = read(Service::Orders, url).ok()?;
    let groups = status.get("groups")?.as_array()?;
    let group = groups.iter().find(|group| group["name"] == CHECKOUT)?;
    let leader = group.get("leader")?.as_u64()?;
    Service::Orders.members().find(|member| u64::from(member.node) == leader)
}

/// Returns a sentence for each saga that has not ended, although all customers have received a
/// result.
fn unfinished_sagas(layout: Layout) -> Result<Vec<String>> {
    let url = |member| format!("http://{}/v1/sagas/{CHECKOUT}", layout.admin(member));
    let listed: Value = read(Service::Orders, url)?;
    let sagas = listed.get("sagas").and_then(Value::as_array).into_iter().flatten();
    Ok(sagas.map(|saga| format!("this saga is still in progress: {saga}")).collect())
}

fn read_books(layout: Layout) -> Result<Books> {
    let url = |member| format!("http://{}/books", layout.http(member));
    Ok(Books {
        orders: read(Service::Orders, url)?,
        payment: read(Service::Payment, url)?,
        stock: read(Service::Stock, url)?,
        shipping: read(Service::Shipping, url)?,
    })
}
