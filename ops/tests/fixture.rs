//! The application for the tests in `ops/tests`. It takes orders on its standard input, and prints
//! one line for each.

#[cfg(feature = "postgres")]
mod fixture_bank;
mod fixture_charts;
mod fixture_table;
#[cfg(all(feature = "postgres", feature = "workflows"))]
mod fixture_workflow;

use std::{
    collections::{BTreeMap, HashSet},
    env,
    io::{self, Write},
    path::Path,
    time::Duration,
};

use consensus_actors::{
    Error, Role,
    effects::{Sink, Target},
    http::{Caller, HttpRequest, HttpResponse, server_sent_events, web},
    metrics,
    prelude::*,
    saga::{Guard, Guarded, LockKeys, Request, SagaCx, Sagas, StepOutcome},
};
use fixture_charts::Audit;

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    node.authorize(|call| call.operation != "reset" || call.caller == Some("admin"));
    if env::var_os("VAULT").is_some() {
        node.authorize(|call| call.operation != "export" || call.key != Some("secret"));
    }
    if env::var_os("CHARTS").is_some() {
        node.authorize(|call| call.operation != "scan" || call.caller != Some("reader"));
    }
    node.routes(|config| _ = config.route("/who", None, web::get().to(who)))?;
    let shop = web::Data::new(node.host::<Shop>("shop").await?);
    if let Ok(path) = env::var("ROUTE") {
        // The test calls the node before this route exists.
        io::stdin().read_line(&mut String::new())?;
        node.routes(move |config| {
            config.route("/open", None, web::post().to(who));
            config.app_data(shop.clone()).route(&path, Role::Operate, web::post().to(add_slowly));
        })?;
    }
    if node.id() == 2 {
        match env::var("START_OF_NODE_2").as_deref() {
            Ok("error") => return Err(Error::application("the price list is missing")),
            Ok("panic") => panic!("the price list is missing"),
            Ok("abort") => std::process::abort(),
            Ok("exit") => std::process::exit(7),
            Ok("return") => return Ok(()),
            Ok("hang") => std::future::pending().await,
            Ok(_) | Err(_) => {}
        }
    }
    if let Ok(name) = env::var("EXTRA_GROUP") {
        node.host::<Shop>(name).await?;
    }
    if env::var_os("POST").is_some() {
        let post = web::Data::new(node.host::<Post>("post").await?);
        node.routes(move |config| {
            config.app_data(post.clone()).route("/news", Role::Read, web::get().to(news));
        })?;
        node.family::<Tag>("tags").groups(2).sharding(consensus_actors::Sharding::Hash).await?;
    }
    if env::var_os("VAULT").is_some() {
        let vault = node.family::<Safe>("vault").groups(1).await?;
        vault.at("a").fill().await?;
    }
    if env::var_os("TABLE").is_some() {
        node.family::<fixture_table::Row>("table").groups(1).await?;
    }
    if env::var_os("CHARTS").is_some() {
        fixture_charts::host(&node).await?;
    }
    if let Ok(provider) = env::var("PROVIDER") {
        host_billing(&node, provider).await?;
    }
    match env::var("METERS").as_deref() {
        Ok("old") => drop(node.family::<OldMeter>("meters").groups(1).await?),
        Ok("new") => drop(node.family::<Meter>("meters").groups(1).await?),
        Ok(_) | Err(_) => {}
    }
    let mut sagas = node.sagas("orders").register::<Purchase>().register::<Notice>();
    if env::var_os("AUDITS").is_some() {
        sagas = sagas.register::<Audit>();
    }
    let sagas = sagas.await?;
    std::thread::spawn(move || {
        let system = actix_rt::System::new();
        for line in io::stdin().lines().map_while(Result::ok) {
            metrics::counter!("fixture_lines_total").increment(1);
            let answer = system.block_on(carry_out(&line, &sagas));
            writeln!(io::stdout(), "{}", answer.unwrap_or_else(|error| error.to_string())).ok();
        }
    });
    #[cfg(all(feature = "postgres", feature = "workflows"))]
    fixture_workflow::host(&node).await?;
    #[cfg(feature = "postgres")]
    fixture_bank::host(&node).await?;
    node.run().await
}

async fn carry_out(line: &str, sagas: &Sagas) -> consensus_actors::Result<String> {
    match line.split(' ').collect::<Vec<_>>()[..] {
        ["buy", item, service, gate] => {
            let purchase =
                Purchase { item: item.into(), service: service.into(), gate: gate.into() };
            Ok(format!("{:032x}", sagas.start(purchase).await?.id().0))
        }
        ["audit", how] => {
            Ok(format!("{:032x}", sagas.start(Audit { how: how.into() }).await?.id().0))
        }
        ["notify"] => Ok(format!("{:032x}", sagas.start(Notice {}).await?.id().0)),
        [operation, address, directory] => {
            let connecting = ShopClient::connect([address], "shop").deadline("2s");
            let shop =
                if directory == "plain" { connecting } else { connecting.tls(directory) }.await?;
            let value = match operation {
                "add" => shop.add(1).await?,
                "reset" => shop.reset().await?,
                "transfer" => shop.client().transfer(None).await.map(|_| 0)?,
                _ => shop.get().await?,
            };
            Ok(value.to_string())
        }
        _ => Err(Error::application("unknown order")),
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[serde(rename_all = "camelCase")]
struct Shop {
    value: i64,
    charged: Vec<String>,
    guard: Guard,
    #[replica(trust = "it differs on purpose")]
    last_process: u32,
    caches: Vec<Cache>,
}

#[derive(Clone, Default, Serialize, Deserialize, Deterministic)]
struct Cache {
    inner: Vec<Self>,
    #[replica(trust = "it differs on purpose")]
    processes: HashSet<u32>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Basket {
    counts: BTreeMap<String, u32>,
    note: Option<String>,
    speed: Speed,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Speed {
    Slow,
    Fast,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Refusal {
    Empty,
    TooMany { limit: u32 },
}

async fn who(caller: Option<Caller>) -> web::Json<Option<String>> {
    web::Json(caller.and_then(|caller| caller.name))
}

async fn news(post: web::Data<PostClient>, request: HttpRequest) -> Result<HttpResponse, Error> {
    server_sent_events(&request, post.client().events()).await
}

/// Adds a number after so many milliseconds. A negative one panics.
async fn add_slowly(shop: web::Data<ShopClient>, by: web::Json<i64>) -> Result<String, Error> {
    actix_rt::time::sleep(Duration::from_millis(by.0.try_into().expect("a time"))).await;
    Ok(shop.add(by.0).await?.to_string())
}

fn process() -> u32 {
    std::process::id()
}

/// Stands for a bug: what a command does depends on the node.
fn skew() -> i64 {
    env::var("SKEW").map_or(0, |skew| skew.parse().expect("a number"))
}

#[replicated]
impl Shop {
    #[command(tx)]
    fn add(&mut self, by: i64) -> i64 {
        self.last_process = process();
        self.caches = vec![Cache { inner: Vec::new(), processes: [process()].into() }];
        self.value += by;
        self.value
    }

    #[command(tx)]
    fn reset(&mut self) -> i64 {
        std::mem::take(&mut self.value)
    }

    #[command]
    fn drift(&mut self) {
        self.value += skew();
    }

    /// Returns the basket, unless it is empty or too full.
    #[command]
    fn quote(&mut self, basket: Basket) -> Result<Basket, Refusal> {
        match basket.counts.values().sum::<u32>() {
            0 => Err(Refusal::Empty),
            1..=9 => Ok(basket),
            _ => Err(Refusal::TooMany { limit: 9 }),
        }
    }

    #[command]
    fn charge(&mut self, of: Request, item: String) -> Guarded<()> {
        self.guard.act(of, || {
            self.charged.push(item);
            Ok::<_, &str>(())
        })
    }

    #[query]
    fn get(&self) -> i64 {
        self.value
    }

    #[query]
    fn charged(&self) -> Vec<String> {
        self.charged.clone()
    }

    #[query]
    fn scaled(&self, numbers: Vec<i64>, by: Option<i64>) -> Vec<i64> {
        numbers.iter().map(|number| number * by.unwrap_or(1)).collect()
    }
}

/// Waits until the file `gate` exists, and charges at another cluster.
#[derive(Clone, Serialize, Deserialize)]
struct Purchase {
    item: String,
    service: String,
    gate: String,
}

#[saga(version = 1, holds = keys)]
impl Purchase {
    fn keys(&self) -> LockKeys {
        LockKeys::waiting([self.gate.clone()])
    }

    #[step(undo = release, timeout = "2m")]
    async fn reserve(&self, _cx: &SagaCx) -> StepOutcome<()> {
        while !Path::new(&self.gate).exists() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        StepOutcome::Done(())
    }

    async fn release(&self, _cx: &SagaCx) -> StepOutcome<()> {
        StepOutcome::Done(())
    }

    #[step(pivot, timeout = "3s", retry(max = 2, backoff = "10ms..20ms"))]
    async fn charge(&self, cx: &SagaCx) -> StepOutcome<()> {
        match ShopClient::connect([&self.service], "shop").await {
            Ok(shop) => shop.charge(cx.request(), self.item.clone()).await.into(),
            Err(error) => StepOutcome::unknown(error),
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(outbox, events = u8)]
struct Post {
    is_open: bool,
}

#[replicated]
impl Post {
    /// Sends a message to a sink that no node has, and one to this state.
    #[command]
    fn send(&mut self, cx: &mut Cx<Self>) {
        cx.send(Sink::named("nowhere"), 7_u8);
        cx.send(Target::<Self>::named("post"), post::Take {});
    }

    #[command(internal)]
    fn take(&mut self) -> Result<(), String> {
        if self.is_open { Ok(()) } else { Err("closed".into()) }
    }

    #[command]
    fn open(&mut self) {
        self.is_open = true;
    }

    #[command]
    fn time(&mut self, cx: &mut Cx) -> WallTime {
        cx.time()
    }

    /// Sets a timer that is always late.
    #[command]
    fn lag(&mut self, cx: &mut Cx<Self>) {
        cx.schedule("late", WallTime(0), post::Lag {});
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Tag {
    uses: u64,
}

#[replicated]
impl Tag {
    #[command]
    fn count(&mut self) {
        self.uses += 1;
    }
}

/// Its fields have other forms in MessagePack than in JSON.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Safe {
    amount: u128,
    #[replica(trust = "an address is plain data")]
    host: Option<std::net::Ipv4Addr>,
}

#[replicated(program_only)]
impl Safe {
    #[command]
    fn fill(&mut self) {
        *self = Self { amount: u128::MAX, host: Some([10, 0, 0, 1].into()) };
    }
}

const CHARGE: Sink<u64> = Sink::named("charge");

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, outbox(messages = 50), events = u64)]
struct Bill {
    booked: u64,
}

#[replicated]
impl Bill {
    #[command]
    fn pay(&mut self, cents: u64, cx: &mut Cx<Self>) {
        cx.send(CHARGE, cents);
    }

    #[command(program_only)]
    fn book(&mut self, cents: u64, cx: &mut Cx<Self>) {
        self.booked += cents;
        cx.emit(cents);
    }

    #[query]
    fn booked(&self) -> u64 {
        self.booked
    }
}

/// The provider is a directory with a file for each charge. It is down while that is missing.
async fn host_billing(node: &Node, provider: String) -> consensus_actors::Result {
    let bills = node.family::<Bill>("bills").groups(1).await?;
    let charge = move |id: &str| std::fs::write(Path::new(&provider).join(id), "");
    let report = env::var("REPORT").unwrap_or_default();
    if report == "reply" {
        return node.sink_with_reply(CHARGE, async move |message| {
            charge(&message.id)?;
            Ok(bill::Book { cents: message.value })
        });
    }
    node.sink(CHARGE, async move |message| {
        charge(&message.id)?;
        let booking = bills.at(message.key).book(message.value).key(message.id);
        if report == "task" {
            return actix_rt::spawn(booking.into_future()).await.map_err(Error::application)?;
        }
        booking.await
    })
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "Meter", keyed = String)]
struct OldMeter {
    unbilled: u64,
}

#[replicated]
impl OldMeter {
    #[command]
    fn record(&mut self) {
        self.unbilled += 1;
    }

    #[command]
    fn bill(&mut self) {
        self.unbilled = 0;
    }
}

impl OldMeter {
    /// Stands for a bug: it makes an entry for 0, which `bill` in the new release does not.
    fn into_v2(self) -> Meter {
        Meter { unbilled: [("calls".to_owned(), self.unbilled)].into() }
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "Meter", keyed = String, version = 2, upcast = OldMeter::into_v2)]
struct Meter {
    unbilled: BTreeMap<String, u64>,
}

#[replicated]
impl Meter {
    #[command]
    fn record(&mut self) {
        *self.unbilled.entry("calls".to_owned()).or_default() += 1;
    }

    #[command]
    fn bill(&mut self) {
        self.unbilled.clear();
    }

    /// Stands for a bug: only some nodes store a new key.
    #[command(since = 2)]
    fn drift(&mut self) {
        if skew() != 0 {
            self.record();
        }
    }

    #[query]
    fn unbilled(&self) -> BTreeMap<String, u64> {
        self.unbilled.clone()
    }
}

/// A saga whose service never answers.
#[derive(Clone, Serialize, Deserialize)]
struct Notice {}

#[saga(version = 1)]
impl Notice {
    #[step(pivot, retry(backoff = "10ms..20ms"))]
    async fn send(&self, _cx: &SagaCx) -> StepOutcome<()> {
        StepOutcome::unknown("the key has expired")
    }
}
