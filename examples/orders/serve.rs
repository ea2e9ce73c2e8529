//! One process: a node of a service's cluster, and the service's HTTP interface.

use std::{fmt, io::Read, process::ExitCode, sync::Arc, time::Duration};

use actix_web::{
    App, HttpRequest, HttpResponse, HttpServer, ResponseError,
    http::StatusCode,
    web::{self, JsonConfig, ServiceConfig},
};
use consensus_actors::{Error, Node, Result};
use serde_json::json;
use tracing_subscriber::EnvFilter;

use super::{
    Serve,
    layout::{Layout, Member, Service},
    orders, payment, shipping, stock,
};

/// The pause before a failed request is retried.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// The maximum size of a request's body.
const BODY_BYTES_MAX: usize = 4 << 10;

/// The HTTP routes of a service. They can be installed on any number of threads.
#[derive(Clone)]
pub(crate) struct Routes(Arc<dyn Fn(&mut ServiceConfig) + Send + Sync>);

impl Routes {
    pub(crate) fn new(configure: impl Fn(&mut ServiceConfig) + Send + Sync + 'static) -> Self {
        Self(Arc::new(configure))
    }
}

/// The reason why a request is refused.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// An error of the service, with a message.
    Own(StatusCode, String),
    /// An error of the framework.
    Framework(Error),
}

impl Refusal {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self::Own(status, message.into())
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Framework(error)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Own(_, message) => f.write_str(message),
            Self::Framework(error) => error.fmt(f),
        }
    }
}

impl ResponseError for Refusal {
    fn error_response(&self) -> HttpResponse {
        match self {
            Self::Own(status, message) => {
                HttpResponse::build(*status).json(json!({ "error": message }))
            }
            Self::Framework(error) => error.error_response(),
        }
    }
}

/// Runs a process until it receives a signal to end.
pub(crate) fn run(options: Serve) -> Result<ExitCode> {
    start_logging();
    actix_web::rt::System::new().block_on(serve(options))?;
    Ok(ExitCode::SUCCESS)
}

/// Starts this process's node, hosts the chosen service on it, and serves that service's HTTP
/// routes until the node stops.
async fn serve(options: Serve) -> Result {
    let Serve { service, node, base_port, settings, .. } = &options;
    let layout = Layout::new(*base_port);
    let member = Member { service: *service, node: *node };
    if !service.members().any(|known| known == member) {
        let message = format!("there is no process {member}; `orders dev` lists all processes");
        return Err(Error::application(message));
    }
    let node = start(&options, layout, member)?;
    if options.end_with_stdin {
        end_with_stdin(node.clone());
    }
    let routes = match service {
        Service::Orders => orders::host(&node, layout).await?,
        Service::Payment => payment::host(&node, settings).await?,
        Service::Stock => stock::host(&node, settings).await?,
        Service::Shipping => {
            let database = match (options.stores.postgres.clone(), &options.schema) {
                (Some(database), Some(schema)) => Some(database.with_schema(schema.clone())),
                (database, _) => database,
            };
            shipping::host(&node, database).await?
        }
    };
    let server = HttpServer::new(move || {
        let routes = Arc::clone(&routes.0);
        let json = JsonConfig::default().limit(BODY_BYTES_MAX);
        App::new()
            // `curl -d` sends another content type by default.
            .app_data(json.content_type(|_| true).content_type_required(false))
            .app_data(web::PayloadConfig::new(BODY_BYTES_MAX))
            .configure(move |app| routes(app))
            .default_service(web::to(not_found))
    });
    // Signals are left to `node.run`, and the server stops after the node.
    let server = server.workers(1).disable_signals().bind(layout.http(member))?.run();
    let serving = server.handle();
    actix_web::rt::spawn(server);
    let ended = node.run().await;
    serving.stop(false).await;
    ended
}

/// Starts the node of this process. Each service is a cluster of its own, so the peers are only the
/// processes of the same service.
fn start(options: &Serve, layout: Layout, member: Member) -> Result<Node> {
    let mut builder = Node::builder()
        .found_if_empty()
        .environment()?
        .id(member.node.into())
        .cluster(member.service.name())
        .http(layout.admin(member).to_string())
        .data(&options.data)
        // All nodes are on one machine, so short timeouts are enough.
        .election_timeout(Duration::from_millis(300))
        .heartbeat(Duration::from_millis(60));
    for peer in member.service.members() {
        builder = builder.peer(peer.node.into(), layout.peer(peer).to_string());
    }
    builder.start()
}

/// Writes log messages to the standard error.
fn start_logging() {
    let filter = EnvFilter::try_from_default_env();
    let filter = filter.unwrap_or_else(|_| EnvFilter::new("warn"));
    let events = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // A closed or full standard error must not end the process.
    events.log_internal_errors(false).init();
}

/// Ends this process when its standard input is closed. The parent process holds the other end of
/// the pipe, so this also happens if the parent crashes.
fn end_with_stdin(node: Node) {
    std::thread::spawn(move || {
        let mut rest = Vec::new();
        std::io::stdin().read_to_end(&mut rest).ok();
        actix_web::rt::System::new().block_on(node.shutdown());
        std::process::exit(0);
    });
}

async fn not_found(request: HttpRequest) -> Result<HttpResponse, Refusal> {
    let message = format!("{} {} not found", request.method(), request.path());
    Err(Refusal::new(StatusCode::NOT_FOUND, message))
}
