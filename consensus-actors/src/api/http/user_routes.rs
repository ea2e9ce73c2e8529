//! The program's own routes.
//!
//! An actix-web application cannot change. So each worker has one for the framework's paths, and
//! one for all others, which it builds again when routes were added.

use std::{
    cell::RefCell,
    future::{Ready, ready},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    sync::Arc,
};

use actix_service::{
    IntoServiceFactory, Service, ServiceFactory, always_ready,
    boxed::{BoxFuture, RcService, rc_service},
    fn_service,
};
use actix_web::{
    App, FromRequest, HttpRequest, HttpResponse, ResponseError, Route,
    body::BoxBody,
    dev::{AppConfig, Payload, ResourceDef, ServiceRequest, ServiceResponse},
    middleware::{Next, from_fn},
    web,
};
use consensus_core::Outcome;

use super::{
    BODY_BYTES_MAX, auth,
    connections::HttpConnections,
    dispatch::{Exchange, Needs, dispatch},
    origin::Hosts,
    routes::{RESERVED, ROUTES, is_reserved},
};
use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    group::replica::Inbox,
    net::access::Role,
    node::{Node, Shared},
    telemetry::trace::in_span,
    transactions::panic_guard::catch_panic,
};

/// The routes that [`Node::routes`] adds.
#[derive(Default)]
pub struct Routes {
    /// The routes of each path, in the order in which the paths were added.
    paths: Vec<(String, Vec<Route>)>,
    data: Vec<AddData>,
}

type AddData = Box<dyn FnOnce(&mut web::ServiceConfig)>;
type AddRoutes = Arc<dyn Fn(&mut Routes) + Send + Sync>;

impl Routes {
    /// Adds a route for callers with at least this role. With `None`, it needs no credentials.
    pub fn route(&mut self, path: &str, role: impl Into<Option<Role>>, route: Route) -> &mut Self {
        self.add(path, guarded(path, role.into(), route));
        self
    }

    /// Adds a value for handlers, such as `web::Data::new(client)`. All routes of the node share
    /// one value of each type.
    pub fn app_data<T: 'static>(&mut self, data: T) -> &mut Self {
        self.data.push(Box::new(|config| _ = config.app_data(data)));
        self
    }

    fn add(&mut self, path: &str, route: Route) {
        match self.paths.iter_mut().find(|(known, _)| known == path) {
            Some((_, routes)) => routes.push(route),
            None => self.paths.push((path.to_owned(), vec![route])),
        }
    }

    fn configure(self, config: &mut web::ServiceConfig) {
        config.app_data(
            web::JsonConfig::default()
                .limit(BODY_BYTES_MAX)
                .content_type_required(false)
                .error_handler(|error, _| unfit(Code::MalformedBody, "body", &error)),
        );
        config.app_data(
            web::PathConfig::default()
                .error_handler(|error, _| unfit(Code::InvalidArgument, "path", &error)),
        );
        config.app_data(
            web::QueryConfig::default()
                .error_handler(|error, _| unfit(Code::InvalidArgument, "query", &error)),
        );
        self.data.into_iter().for_each(|add| add(config));
        for (path, routes) in self.paths {
            let others = guarded(&path, None, web::to(wrong_method));
            config.service(
                routes
                    .into_iter()
                    .chain([others])
                    .fold(web::resource(path), |all, it| all.route(it)),
            );
        }
    }
}

impl std::fmt::Debug for Routes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.paths.iter().map(|(path, _)| path)).finish()
    }
}

impl Node {
    /// Adds actix-web routes to the node's HTTP server, with its TLS, tokens, limits and shutdown.
    ///
    /// `add` is called once here, and again on each HTTP thread. So create shared values outside
    /// of it. A node without the setting `http` serves no routes. [`http`](crate::http) has an
    /// example.
    ///
    /// # Errors
    /// [`Code::Config`] if a path is invalid, or collides with one of the framework. Then no route
    /// is added.
    pub fn routes(&self, add: impl Fn(&mut Routes) + Send + Sync + 'static) -> Result {
        let mut routes = Routes::default();
        add(&mut routes);
        routes.paths.iter().try_for_each(|(path, _)| check_path(path))?;
        lock(&self.shared.routes).push(Box::new(Arc::new(add) as AddRoutes));
        Ok(())
    }
}

fn check_path(path: &str) -> Result {
    let pattern = catch_unwind(AssertUnwindSafe(|| ResourceDef::new(path)))
        .ok()
        .filter(|_| path.starts_with('/'));
    let reason = match pattern {
        None => "is invalid; write it as in /bookings/{id}".to_owned(),
        Some(pattern) if is_reserved(path) || ROUTES.iter().any(|it| pattern.is_match(it.path)) => {
            format!(
                "collides with the framework's {}; use a prefix such as /api",
                RESERVED.join(", ")
            )
        }
        Some(_) => return Ok(()),
    };
    Err(Error::new(Code::Config, format!("the path {path:?} {reason}")))
}

/// The caller of a request, as an argument of a handler. On a route without a role, take
/// `Option<Caller>`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The name of its token or certificate; `None` on a loopback connection without TLS.
    pub name: Option<String>,
    /// Its role.
    pub role: Role,
}

impl FromRequest for Caller {
    type Error = Error;
    type Future = Ready<Result<Self>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let principal = node_of(request).and_then(|node| auth::authenticate(node, request));
        ready(principal.map(|it| Self { name: it.name, role: it.role }))
    }
}

fn node_of(request: &HttpRequest) -> Result<&Arc<Shared>> {
    request.app_data().ok_or_else(|| Error::application("add this route with `Node::routes`"))
}

fn guarded(path: &str, role: Option<Role>, route: Route) -> Route {
    let path = Rc::<str>::from(path);
    route.wrap(from_fn(move |request, next| check_and_call(Rc::clone(&path), role, request, next)))
}

async fn check_and_call(
    path: Rc<str>,
    role: Option<Role>,
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    let ((http, mut payload), mut exchange) = (request.into_parts(), Exchange::default());
    let needs = Needs { role, is_call: true, reads_body: true };
    let response = match exchange.begin(node_of(&http)?, &http, &mut payload, needs).await {
        Ok(body) => {
            in_span(&path, &http, call(next, ServiceRequest::from_parts(http.clone(), body.into())))
                .await
        }
        Err(error) => error.error_response(),
    };
    Ok(ServiceResponse::new(http, exchange.end(response)))
}

async fn call(next: Next<BoxBody>, request: ServiceRequest) -> HttpResponse {
    match catch_panic(async { next.call(request).await }).await {
        Some(Ok(response)) => response.into(),
        Some(Err(error)) => error.error_response(),
        None => Error::new(Code::Panicked, "the handler has panicked; see the node's log")
            .with_outcome(Outcome::Unknown)
            .error_response(),
    }
}

fn unfit(code: Code, part: &str, error: &dyn std::fmt::Display) -> actix_web::Error {
    Error::new(code, format!("the {part} does not fit this route: {error}")).into()
}

async fn wrong_method(request: HttpRequest) -> HttpResponse {
    let message = format!("{} does not accept {}", request.path(), request.method());
    Error::new(Code::WrongMethod, message).error_response()
}

type Application = RcService<actix_http::Request, ServiceResponse, actix_web::Error>;

/// What all applications of a node have.
#[derive(Clone)]
pub(super) struct AppData {
    pub(super) node: Arc<Shared>,
    pub(super) hosts: Arc<Hosts>,
    pub(super) permits: web::Data<HttpConnections>,
}

impl AppData {
    async fn build(self, routes: Routes) -> Result<Application, ()> {
        let Self { node, hosts, permits } = self;
        let app = App::new()
            .app_data(hosts)
            .app_data(permits)
            .app_data(Arc::clone(&node))
            .app_data(web::PayloadConfig::new(BODY_BYTES_MAX))
            .configure(|config| routes.configure(config))
            .default_service(fn_service(move |request| dispatch(Arc::clone(&node), request)));
        app.into_factory().new_service(AppConfig::default()).await.map(rc_service)
    }
}

/// Passes each request of a worker to one of its two applications.
pub(super) struct Router {
    data: AppData,
    framework: Application,
    /// The other one, and how many calls of [`Node::routes`] it has.
    program: Rc<RefCell<(Application, usize)>>,
}

impl Router {
    pub(super) async fn new(data: AppData) -> Result<Self, ()> {
        Inbox::collect_calls_on_this_thread();
        let framework = data.clone().build(Routes::default()).await?;
        Ok(Self { data, program: Rc::new(RefCell::new((Rc::clone(&framework), 0))), framework })
    }
}

impl Service<actix_http::Request> for Router {
    type Response = ServiceResponse;
    type Error = actix_web::Error;
    type Future = BoxFuture<actix_web::Result<ServiceResponse>>;

    always_ready!();

    fn call(&self, request: actix_http::Request) -> Self::Future {
        if is_reserved(request.path()) {
            return self.framework.call(request);
        }
        let (application, built) = &*self.program.borrow();
        if lock(&self.data.node.routes).len() <= *built {
            return application.call(request);
        }
        let (data, program) = (self.data.clone(), Rc::clone(&self.program));
        Box::pin(async move {
            let all: Vec<AddRoutes> = lock(&data.node.routes)
                .iter()
                .filter_map(|it| it.downcast_ref().cloned())
                .collect();
            let mut routes = Routes::default();
            all.iter().for_each(|add| add(&mut routes));
            let application = data.build(routes).await.map_err(|()| {
                Error::application("a middleware of the routes has failed to start")
            })?;
            program.replace((Rc::clone(&application), all.len()));
            application.call(request).await
        })
    }
}
