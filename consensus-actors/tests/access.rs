//! What callers from outside the process may do: `program_only`, keys in the application's rule,
//! and middleware on the public listener.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    sync::atomic::{AtomicUsize, Ordering},
};

use consensus_actors::{
    Family, Interface, Outcome, Protocol, Result, Role,
    eventual::Counter,
    generate_keys,
    http::{
        ActixError, BoxBody, Caller, DefaultHeaders, HeaderName, HeaderValue, HttpRequest,
        HttpResponse, Method, Next, ServiceRequest, ServiceResponse, StatusCode, from_fn, web,
    },
    prelude::*,
    workflow::{Flow, Run, Stop, Workflow},
};
use tempfile::TempDir;

use crate::{nodes::founder, ports::free_address};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, events = u8, delete, log = u8, changes)]
struct Till {
    cents: u64,
}

#[replicated]
impl Till {
    #[command(tx)]
    fn touch(&mut self) {}

    #[command(tx, program_only)]
    fn mint(&mut self) {
        self.cents += 1;
    }

    #[index]
    #[query]
    fn cents(&self) -> u64 {
        self.cents
    }

    #[total]
    fn money(&self) -> u64 {
        self.cents
    }

    #[index]
    #[query(program_only)]
    fn secret(&self) -> u64 {
        self.cents
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
struct Likes {
    count: Counter,
}

#[replicated]
impl Likes {
    #[index]
    fn count(&self) -> i64 {
        self.count.value()
    }

    #[index(program_only)]
    fn hidden(&self) -> i64 {
        self.count.value()
    }

    #[command]
    fn like(&mut self, cx: &mut Cx) {
        self.count.add(cx, 1);
    }

    #[query(program_only)]
    fn secret(&self) -> i64 {
        self.count.value()
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(events = u8, delete)]
struct Vault {
    is_open: bool,
}

#[replicated(program_only)]
impl Vault {
    #[command]
    fn open(&mut self) {
        self.is_open = true;
    }
}

/// The vault, for a client that sends the number of a command instead of its name.
#[derive(Clone, Default, Serialize, Deserialize)]
struct NumberedVault;

impl StateMachine for NumberedVault {
    type Command = BTreeMap<u8, Vec<u8>>;
    type Reply = ();
    type Query = ();
    type Answer = ();

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, _: Self::Command) {}

    fn answer(&self, (): ()) {}
}

impl Replicated for NumberedVault {
    type Client = Client<Self>;

    const NAME: &'static str = Vault::NAME;
}

/// A single node with all its ports.
struct Served {
    node: Node,
    peer: String,
    _data: TempDir,
}

impl Served {
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let peer = free_address();
        let builder = Node::builder().found_if_empty().peer(1, &peer).data(data.path());
        let node = builder.http("127.0.0.1:0").public_http("127.0.0.1:0").start().unwrap();
        Self { node, peer, _data: data }
    }

    /// Hosts two families, and returns remote clients of them.
    async fn connect(&self) -> (Family<Till>, Family<Likes>) {
        let local = self.node.family::<Till>("tills").groups(2).await.unwrap();
        local.at("a/1").mint().await.unwrap();
        self.node.family::<Likes>("likes").await.unwrap();
        let tills = TillClient::connect([&self.peer], "tills").family().await.unwrap();
        let likes = LikesClient::connect([&self.peer], "likes").family().await.unwrap();
        (tills, likes)
    }

    /// Returns the status of a request to the cluster's port, without waiting for a stream's end.
    fn status(&self, request: &str, body: &str) -> u16 {
        let socket = send(self.node.http().unwrap(), request, "", body);
        let status_line = BufReader::new(socket).lines().next().unwrap().unwrap();
        status_line.split(' ').nth(1).unwrap().parse().unwrap()
    }

    fn transaction_status(&self, key: &str, call: &str) -> u16 {
        let body = serde_json::json!({ "calls": [{ "group": "tills", "key": key, "call": call }] });
        self.status("POST /v1/transactions", &body.to_string())
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.node.stop();
    }
}

fn send(address: SocketAddr, request: &str, headers: &str, body: &str) -> TcpStream {
    let mut socket = TcpStream::connect(address).unwrap();
    let head = format!("{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}");
    let whole = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
    socket.write_all(whole.as_bytes()).unwrap();
    socket
}

/// Returns the head and the body of an answer.
fn fetch(address: SocketAddr, request: &str, headers: &str) -> String {
    let mut answer = String::new();
    send(address, request, headers, "").read_to_string(&mut answer).unwrap();
    answer
}

/// Returns whether a call was allowed. It must not fail for another reason.
#[track_caller]
fn is_allowed<T>(result: Result<T>) -> bool {
    result.map_err(|error| assert_eq!(error.code(), Code::Forbidden, "{error}")).is_ok()
}

// Goal: not even an operator reaches what is `program_only`, and the other methods still work.
// Method: each kind of call, with `connect` and over HTTP.
#[tokio::test]
async fn only_the_program_calls_its_own_methods() {
    let served = Served::start();
    let (tills, likes) = served.connect().await;
    served.node.host::<Vault>("vault").await.unwrap().open().await.unwrap();
    let vault = VaultClient::connect([&served.peer], "vault").await.unwrap();
    let numbered = Client::<NumberedVault>::connect([&served.peer], "vault").await.unwrap();
    let till = tills.at("a/1");
    let allowed = [
        is_allowed(till.mint().await),
        is_allowed(till.mint().key("once").await),
        is_allowed(till.secret().await),
        is_allowed(till.secret().cursor().await),
        is_allowed(till.secret().watch().await),
        is_allowed(tills.scan().query(|till| till.secret()).await),
        is_allowed(tills.transaction().call(till.touch()).call(till.mint()).commit().await),
        is_allowed(tills.transaction().call(till.secret()).commit().await),
        is_allowed(likes.at("a/1").secret().await),
        is_allowed(likes.scan().query(|likes| likes.secret()).await),
        is_allowed(tills.by_cents().query(|till| till.secret()).await),
        is_allowed(likes.by_count().query(|likes| likes.secret()).await),
        is_allowed(tills.by_secret().keys().await),
        is_allowed(likes.by_hidden().count().await),
        is_allowed(vault.open().await),
        is_allowed(numbered.apply(&[(0, Vec::new())].into()).await),
        is_allowed(vault.events().await),
        is_allowed(vault.delete().await),
    ];
    assert_eq!(allowed, [false; 18]);
    for request in [
        "POST /v1/groups/tills/keys/a/commands/mint",
        "POST /v1/groups/tills.1-of-2/commands/mint",
        "GET /v1/groups/tills/keys/a/queries/secret",
        "GET /v1/groups/tills/keys/a/queries/secret/watch",
        "GET /v1/groups/tills/scan/secret",
        "GET /v1/groups/tills/indexes/cents/scan/secret",
        "GET /v1/groups/likes/keys/a/queries/secret",
        "GET /v1/groups/tills/indexes/secret/keys",
        "GET /v1/groups/likes/indexes/hidden/count",
        "POST /v1/groups/vault/commands/open",
        "GET /v1/groups/vault/events",
        "DELETE /v1/groups/vault/state",
    ] {
        assert_eq!(served.status(request, ""), 403, "{request}");
    }
    let statuses = ["mint", "secret", "touch"].map(|call| served.transaction_status("a/1", call));
    assert_eq!(statuses, [403, 403, 200]);
    assert_eq!(till.cents().await, Ok(1));
    assert!(is_allowed(tills.events().await));

    for request in ["GET /openapi.json", "GET /v1/groups/tills"] {
        let description = fetch(served.node.http().unwrap(), request, "");
        let listed = ["touch", "mint", "secret", "vault"].map(|name| description.contains(name));
        assert_eq!(listed, [true, false, false, false], "{request}");
    }
}

// Goal: a rule keeps a tenant to its prefix. Method: each kind of call, for two tenants' keys.
#[tokio::test]
async fn rule_keeps_a_tenant_to_its_prefix() {
    let served = Served::start();
    served.node.authorize(|call| call.is_within("a/"));
    let (tills, likes) = served.connect().await;
    for (tenant, status) in [("a", 200), ("b", 403)] {
        let prefix = format!("{tenant}/");
        let key = format!("{tenant}/1");
        let till = tills.at(&key);
        let own_till = tills.at("a/2");
        let allowed = [
            is_allowed(till.touch().await),
            is_allowed(till.cents().cursor().await),
            is_allowed(till.cents().watch().await),
            is_allowed(till.events().await),
            is_allowed(till.delete().await),
            is_allowed(
                tills.transaction().call(own_till.touch()).call(till.touch()).commit().await,
            ),
            is_allowed(tills.scan().prefix(&prefix).query(|till| till.cents()).await),
            is_allowed(tills.scan().range("a/"..&*key).keys().await),
            is_allowed(tills.by_cents().key_prefix(&prefix).query(|till| till.cents()).await),
            is_allowed(likes.by_count().key_prefix(&prefix).count().await),
            is_allowed(likes.at(&key).like().await),
            is_allowed(likes.at(&key).delete().await),
            is_allowed(likes.scan().prefix(&prefix).keys().await),
        ];
        assert_eq!(allowed, [status == 200; 13], "{tenant}");
        for request in [
            format!("POST /v1/groups/tills/keys/{tenant}%2F1/commands/touch"),
            format!("GET /v1/groups/tills/keys/{tenant}%2F1/queries/cents/watch"),
            format!("GET /v1/groups/tills/keys/{tenant}%2F1/events"),
            format!("GET /v1/groups/tills/indexes/cents/scan/cents?key_prefix={prefix}"),
            format!("DELETE /v1/groups/tills/keys/{tenant}%2F1"),
            format!("GET /v1/groups/tills/scan/cents?prefix=a/&prefix={prefix}"),
        ] {
            assert_eq!(served.status(&request, ""), status, "{request}");
        }
        assert_eq!(served.transaction_status(&key, "touch"), status);
    }
    assert!(!is_allowed(tills.events().await));
    assert!(!is_allowed(tills.scan().prefix("a").keys().await));
    for path in ["events", "keys", "keys?start=a/", "keys?end=a/z", "indexes/cents/count"] {
        assert_eq!(served.status(&format!("GET /v1/groups/tills/{path}"), ""), 403, "{path}");
    }

    // An open stream asks for later events with another kind of request.
    let mut events = tills.at("a/2").events().await.unwrap();
    tills.at("a/2").delete().await.unwrap();
    assert!(is_allowed(events.try_next().await));
}

// Goal: a second rule does not replace the first, and none can be added while a group serves.
#[tokio::test]
async fn all_rules_count_from_the_start() {
    let served = Served::start();
    served.node.authorize(|call| call.is_within("a/"));
    served.node.authorize(|call| !call.is_command);
    let (tills, _) = served.connect().await;
    assert!(is_allowed(tills.at("a/1").cents().await));
    assert!(!is_allowed(tills.at("a/1").touch().await));
    assert!(!is_allowed(tills.at("b/1").cents().await));
    let late = std::panic::AssertUnwindSafe(|| served.node.authorize(|_| false));
    assert!(std::panic::catch_unwind(late).is_err());
}

// Goal: the signed requests of PBFT get the same checks. Method: a client believes no refusal, so
// the refused calls end at their deadlines, and the state shows that they have not run.
#[tokio::test]
async fn signed_requests_are_checked() {
    let data = tempfile::tempdir().unwrap();
    let keys = data.path().join("keys");
    generate_keys(&keys, 1..=4, &["shop"]).unwrap();
    let peers = [(); 4].map(|()| free_address());
    let mut nodes = Vec::new();
    let mut local = Vec::new();
    for id in 1..=4 {
        let builder = founder(id, &peers, data.path());
        let node = builder.keys(&keys).protocol(Protocol::Pbft).start().unwrap();
        node.authorize(|call| call.is_within("a/"));
        local.push(node.family::<Till>("tills").groups(1).await.unwrap());
        nodes.push(node);
    }
    local[1].at("a/1").mint().deadline("30s").await.unwrap();
    let connect = || TillClient::connect(&peers, "tills").key_file(keys.join("client-shop.key"));
    let tills = connect().family().await.unwrap();
    tills.at("a/1").touch().deadline("30s").await.unwrap();
    assert!(tills.at("a/1").mint().deadline("500ms").await.is_err());
    assert!(tills.at("b/1").touch().deadline("500ms").await.is_err());
    assert_eq!(tills.at("a/1").cents().deadline("30s").await, Ok(1));
    assert_eq!(local[0].scan().keys().await.unwrap().items, ["a/1"]);
    nodes.iter().for_each(Node::stop);
}

/// A middleware that answers by itself, fails, panics, or changes the request.
async fn meddle(
    mut request: ServiceRequest,
    next: Next<BoxBody>,
) -> Result<ServiceResponse, ActixError> {
    if request.method() == Method::OPTIONS || request.query_string() == "cached" {
        return Ok(request.into_response(HttpResponse::NoContent()));
    }
    if request.query_string() == "fail" {
        return Err(Error::application("my reason").with_status(StatusCode::BAD_REQUEST).into());
    }
    if request.query_string() == "fallback" {
        return Ok(next.call(request).await?.into_response(HttpResponse::NoContent().finish()));
    }
    assert_ne!(request.query_string(), "panic");
    request.headers_mut().insert(HeaderName::from_static("from"), HeaderValue::from_static("ada"));
    next.call(request).await
}

// Goal: middleware works on the program's routes, also for CORS, but cannot open a route that needs
// a role. The public listener trusts no local caller, and accepts any origin.
#[test]
fn middleware_runs_within_the_checks_of_the_node() {
    const CORS: &str = "access-control-allow-origin: *";
    static GUARDED_CALLS: AtomicUsize = AtomicUsize::new(0);
    let served = Served::start();
    let who = async |request: HttpRequest, caller: Option<Caller>| {
        format!("{:?} {caller:?}", request.headers().get("from").unwrap())
    };
    let fail = async |status: web::Path<u16>| -> Result<String> {
        Err(Error::application("failed").with_status(StatusCode::from_u16(*status).unwrap()))
    };
    let count = async || GUARDED_CALLS.fetch_add(1, Ordering::Relaxed).to_string();
    let added = served.node.routes(move |config| {
        config.route("/who", None, web::get().to(who));
        config.wrap(from_fn(meddle));
        config.wrap(DefaultHeaders::new().add(("Access-Control-Allow-Origin", "*")));
        config.route("/fail/{status}", None, web::get().to(fail));
        config.route("/guarded", Role::Read, web::get().to(count));
    });
    added.unwrap();
    let public = served.node.public_http().unwrap();
    let foreign = "Origin: https://shop.example\r\n";
    for (request, status, text) in [
        ("GET /who", 200, "\"ada\" None"),
        ("GET /who?fail", 400, "my reason"),
        ("GET /who?panic", 500, Code::Panicked.as_str()),
        ("POST /who", 405, CORS),
        ("OPTIONS /guarded", 204, CORS),
        ("GET /guarded", 401, CORS),
        ("GET /guarded?cached", 401, "Bearer TOKEN"),
        ("GET /guarded?fallback", 401, "Bearer TOKEN"),
        ("GET /fail/402", 402, CORS),
        ("GET /fail/200", 500, "failed"),
    ] {
        let answer = fetch(public, request, foreign);
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{request}: {answer}");
        assert!(answer.contains(text), "{request}: {answer}");
    }
    let stream = fetch(public, "GET /fail/503", "Accept: text/event-stream\r\n");
    assert!(stream.contains(CORS) && stream.contains("event: problem"), "{stream}");
    let on_cluster_port = fetch(served.node.http().unwrap(), "GET /guarded", foreign);
    assert!(on_cluster_port.starts_with("HTTP/1.1 403") && !on_cluster_port.contains(CORS));
    assert_eq!(GUARDED_CALLS.load(Ordering::Relaxed), 0);
    assert_eq!(served.status("GET /guarded", ""), 200);
}

// Goal: a route says `not_applied` only if that is true of the whole request, and tells the public
// no names of groups.
// Method: handlers fail at a call that has no effect, after a command that has one.
#[tokio::test(flavor = "multi_thread")]
async fn route_claims_no_more_than_it_knows() {
    let served = Served::start();
    let tills = served.node.family::<Till>("tills").groups(1).await.unwrap();
    let mint_and_fail =
        async |tills: web::Data<Family<Till>>, how: web::Path<u8>| -> Result<String> {
            tills.at("a").mint().await?;
            let unknown_node = tills.groups()[0].transfer(Some(9)).await.unwrap_err();
            Err(match *how {
                0 => unknown_node,
                1 => Error::application("the provider is down"),
                _ => unknown_node.with_outcome(Outcome::NotApplied),
            })
        };
    let added = served.node.routes(move |config| {
        config.app_data(web::Data::new(tills.clone()));
        config.route("/mint/{how}", None, web::post().to(mint_and_fail));
        config.route("/mint/{how}", None, web::get().to(mint_and_fail));
        config.route("/guarded", Role::Write, web::post().to(mint_and_fail));
    });
    added.unwrap();
    let public = served.node.public_http().unwrap();
    for (request, outcome, text) in [
        ("POST /mint/0", "unknown", "the log of the service"),
        ("POST /mint/1", "unknown", "the provider is down"),
        ("POST /mint/2", "not_applied", "the log of the service"),
        ("GET /mint/0", "not_applied", "the log of the service"),
        ("POST /mint/no-number", "not_applied", "the path does not fit"),
        ("POST /guarded", "not_applied", "Bearer TOKEN"),
    ] {
        let answer = fetch(public, request, "");
        assert!(answer.contains(&format!(r#""outcome":"{outcome}""#)), "{request}: {answer}");
        assert!(answer.contains(text) && !answer.contains("tills"), "{request}: {answer}");
    }
    assert!(fetch(served.node.http().unwrap(), "POST /mint/0", "").contains("tills"));
}

// Goal: a route may call from a task of `tokio::spawn`, which runs outside actix's tasks, and while it
// has entered another runtime.
#[tokio::test(flavor = "multi_thread")]
async fn route_calls_under_any_runtime() {
    let served = Served::start();
    let tills = served.node.family::<Till>("tills").groups(1).await.unwrap();
    let other_runtime = tokio::runtime::Handle::current();
    let mint = move |tills: web::Data<Family<Till>>| {
        let other_runtime = other_runtime.clone();
        async move {
            let till = tills.at("a");
            tokio::spawn(till.mint().into_future()).await.unwrap()?;
            let _entered = other_runtime.enter();
            till.mint().await?;
            Result::<_>::Ok(format!("{} cents", till.cents().await?))
        }
    };
    let added = served.node.routes(move |config| {
        config.app_data(web::Data::new(tills.clone()));
        config.route("/mint", None, web::post().to(mint.clone()));
    });
    added.unwrap();
    let answer = fetch(served.node.http().unwrap(), "POST /mint", "");
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("2 cents"), "{answer}");
}

/// The routes that a tenant may use although the rule does not see them. None tells a key or a value.
const OPEN_REPORTS: [&str; 10] = [
    "/livez",
    "/readyz",
    "/metrics",
    "/openapi.json",
    "/v1/overview",
    "/v1/members",
    "/v1/groups",
    "/v1/groups/{group}",
    "/v1/groups/{group}/snapshots",
    "/v1/moments/{id}",
];

#[derive(Serialize, Deserialize, Deterministic)]
struct Errand {}

impl Workflow for Errand {
    type Output = ();
    type Services = ();

    async fn run(&self, _: &mut Flow, (): &()) -> Result<(), Stop> {
        Ok(())
    }
}

// Goal: no route slips past the rule. Each is for operators, is a known report, or is refused by a
// rule that refuses everything.
// Method: request each route in the manual's list, which another test keeps complete.
#[tokio::test(flavor = "multi_thread")]
async fn rule_sees_each_route() {
    let served = Served::start();
    served.node.authorize(|_| false);
    served.node.family::<Till>("tills").groups(1).await.unwrap();
    served.node.host::<Vault>("vault").await.unwrap();
    let errands = served.node.family::<Run<Errand>>("errands").groups(1).await.unwrap();
    served.node.workflow(&errands, ()).unwrap();
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/http.md"));
    let mut refused = 0;
    for row in page.unwrap().lines() {
        let [_, request, role, seen, _, _, _] = Vec::from_iter(row.split('|').map(str::trim))[..]
        else {
            continue;
        };
        let Some((method, path)) = request.trim_matches('`').split_once(" /") else { continue };
        let path = format!("/{path}");
        if seen == "nothing" {
            assert!(role == "operate" || OPEN_REPORTS.contains(&&*path), "{request}");
            continue;
        }
        // Other tests have the reports that hide keys.
        if seen.contains("to show keys") {
            continue;
        }
        let has_keys = ["/keys", "/scan", "/indexes", "/batch", "/totals", "/changes", "/log"]
            .iter()
            .any(|part| path.contains(part));
        let group =
            if path.contains("/runs/") || path.ends_with("/result") || path.contains("/answers/") {
                "errands"
            } else if has_keys {
                "tills"
            } else {
                "vault"
            };
        let mut filled = path.replace("{group}", group).replace("totals/{name}", "totals/money");
        for (placeholder, value) in [
            ("{key}", "a"),
            ("{question}", "1"),
            ("{name}", "cents"),
            ("{index}", "cents"),
            ("{id}", "1"),
            ("{order}", "retry"),
        ] {
            filled = filled.replace(placeholder, value);
        }
        let status = match (method, &*path) {
            (_, "/v1/transactions") => served.transaction_status("a", "touch"),
            // A batch has a status for each of its commands.
            (_, "/v1/groups/{group}/batch") => {
                let mut answer = String::new();
                let body = r#"{"calls": [{"key": "a", "call": "touch"}]}"#;
                let mut socket =
                    send(served.node.http().unwrap(), &format!("POST {filled}"), "", body);
                socket.read_to_string(&mut answer).unwrap();
                if answer.contains("CX195") { 403 } else { 200 }
            }
            (_, "/v1/moments") => served.status("POST /v1/moments", r#"{"groups": ["tills"]}"#),
            ("DELETE", "/v1/groups/{group}/keys") => {
                served.status(&format!("DELETE {filled}?prefix=a"), "")
            }
            _ => served.status(&format!("{method} {filled}"), ""),
        };
        assert_eq!(status, 403, "{request}");
        refused += 1;
    }
    assert!(refused >= 31, "the list has only {refused} such routes");
}
