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
    task::{Context, Poll, Waker},
};

use actix_service::{
    IntoServiceFactory, Service, ServiceFactory, always_ready,
    boxed::{BoxFuture, RcService, rc_service},
    fn_service,
};
use actix_web::{
    App, FromRequest, HttpMessage, HttpRequest, HttpResponse, Resource, ResponseError, Route,
    body::BoxBody,
    dev::{AppConfig, Payload, ResourceDef, ServiceRequest, ServiceResponse},
    http::Method,
    middleware::{Next, from_fn},
    test::TestRequest,
    web,
};
use consensus_core::Outcome;
use percent_encoding::percent_decode_str;

use super::{
    BODY_BYTES_MAX, auth,
    connections::HttpConnections,
    dispatch::{Exchange, Needs, dispatch, wrong_method},
    origin::Hosts,
    routes::{RESERVED, ROUTES, is_reserved},
};
use crate::{
    base::error::{Code, Error, Result},
    group::replica::Inbox,
    net::access::Role,
    node::{Node, Shared, extensions::routes::RouteSource},
    telemetry::trace::in_span,
    transactions::panic_guard::catch_panic,
};

/// The routes that [`Node::routes`] adds.
#[derive(Default)]
pub struct Routes {
    /// The routes of each path, in the order in which the paths were added.
    paths: Vec<PathRoutes>,
    data: Vec<AddData>,
}

struct PathRoutes {
    path: String,
    routes: Vec<Route>,
    methods: Vec<Method>,
}

type AddData = Box<dyn Fn(Resource) -> Resource>;
type AddRoutes = Arc<dyn Fn(&mut Routes) + Send + Sync>;

impl RouteSource for AddRoutes {}

impl Routes {
    /// Adds a route for callers with at least this role. With `None`, it needs no credentials.
    pub fn route(&mut self, path: &str, role: impl Into<Option<Role>>, route: Route) -> &mut Self {
        self.add(path, role.into(), route);
        self
    }

    /// Adds a value for the handlers of these routes, such as `web::Data::new(client)`. They have
    /// one value of each type.
    pub fn app_data<T: Clone + 'static>(&mut self, data: T) -> &mut Self {
        self.data.push(Box::new(move |resource| resource.app_data(data.clone())));
        self
    }

    fn of(add: &AddRoutes) -> Self {
        let mut routes = Self::default();
        add(&mut routes);
        routes
    }

    fn add(&mut self, path: &str, role: Option<Role>, route: Route) {
        let methods = methods_of(&route);
        let route = guarded(path, role, route);
        match self.paths.iter_mut().find(|known| known.path == path) {
            Some(known) => {
                known.routes.push(route);
                known.methods.extend(methods);
            }
            None => {
                self.paths.push(PathRoutes { path: path.to_owned(), routes: vec![route], methods })
            }
        }
    }

    fn configure(self, config: &mut web::ServiceConfig) {
        for PathRoutes { path, routes, methods } in self.paths {
            let others = web::to(move |request: HttpRequest| {
                ready(wrong_method(
                    &request,
                    &Vec::from_iter(methods.iter().map(Method::as_str)),
                    false,
                ))
            });
            let resource =
                self.data.iter().fold(web::resource(&path), |resource, add| add(resource));
            config.service(
                routes
                    .into_iter()
                    .chain([guarded(&path, None, others)])
                    .fold(resource, Resource::route),
            );
        }
    }
}

/// Returns the methods that a route accepts. actix-web shows them only by checking a request.
fn methods_of(route: &Route) -> Vec<Method> {
    let started = route.new_service(()).as_mut().poll(&mut Context::from_waker(Waker::noop()));
    let Poll::Ready(Ok(service)) = started else { return Vec::new() };
    let accepts = |method: &Method| {
        service.check(&mut TestRequest::default().method(method.clone()).to_srv_request())
    };
    [
        Method::GET,
        Method::HEAD,
        Method::POST,
        Method::PUT,
        Method::PATCH,
        Method::DELETE,
        Method::OPTIONS,
    ]
    .into_iter()
    .filter(accepts)
    .collect()
}

impl std::fmt::Debug for Routes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.paths.iter().map(|resource| &resource.path)).finish()
    }
}

impl Node {
    /// Adds actix-web routes to the node's HTTP server, with its TLS, tokens, limits and shutdown.
    ///
    /// `add` is called here, and again later on each HTTP thread. So create shared values outside
    /// of it. A node without the setting `http` serves no routes. [`http`](crate::http) has an
    /// example.
    ///
    /// # Errors
    /// [`Code::Config`] if a path is invalid, or collides with one of the framework or an earlier
    /// one. Then no route is added.
    pub fn routes(&self, add: impl Fn(&mut Routes) + Send + Sync + 'static) -> Result {
        self.add_routes(Arc::new(add))
    }

    fn add_routes(&self, add: AddRoutes) -> Result {
        let mut earlier = Vec::new();
        for routes in added(&self.shared).iter().chain([&add]).flat_map(|add| Routes::of(add).paths)
        {
            let pattern = check_path(&routes, &earlier).map_err(|reason| {
                Error::new(Code::Config, format!("the path {:?} {reason}", routes.path))
            })?;
            earlier.push(pattern);
        }
        self.shared.routes.add(Box::new(add));
        Ok(())
    }
}

fn added(node: &Shared) -> Vec<AddRoutes> {
    node.routes.all()
}

/// Checks that requests can reach the routes of a path. Returns its pattern.
fn check_path(
    PathRoutes { path, methods, .. }: &PathRoutes,
    earlier: &[ResourceDef],
) -> Result<ResourceDef, String> {
    let pattern = match catch_unwind(AssertUnwindSafe(|| ResourceDef::new(path))) {
        Ok(pattern) if path.starts_with('/') => pattern,
        Ok(_) | Err(_) => return Err("is invalid; write it as in /bookings/{id}".to_owned()),
    };
    if is_reserved(path) || ROUTES.iter().any(|route| pattern.is_match(route.path)) {
        return Err(format!(
            "collides with the framework's {}; use a prefix such as /api",
            RESERVED.join(", ")
        ));
    }
    let colliding = earlier.iter().find(|added| **added == pattern || added.is_match(path));
    if let Some(other) = colliding.and_then(ResourceDef::pattern) {
        return Err(format!(
            "collides with {other:?}; add the more specific path first, and all methods of a path \
             in one call"
        ));
    }
    let count = |method: &Method| methods.iter().filter(|listed| *listed == method).count();
    match methods.iter().find(|method| count(method) > 1) {
        Some(method) => Err(format!("has two routes for {method}; remove one")),
        None => Ok(pattern),
    }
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
        // The handler may grant more than the route does, because of this role.
        if let Ok(principal) = &principal {
            request.extensions_mut().insert(AdmittedAs(principal.role));
        }
        ready(principal.map(|principal| Self { name: principal.name, role: principal.role }))
    }
}

/// The role that the caller of a request must keep for as long as the answer is streamed.
struct AdmittedAs(Role);

/// Checks that the caller of one of the program's routes still has the role that has admitted it.
pub(super) fn check_role_again(request: &HttpRequest) -> Result {
    let Some(role) = request.extensions().get::<AdmittedAs>().map(|admitted| admitted.0) else {
        return Ok(());
    };
    auth::authenticate(node_of(request)?, request)?.require(role)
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
    let (http, mut payload) = request.into_parts();
    let mut exchange = Exchange::default();
    let needs = Needs { role, is_call: true, reads_body: true, logs_body: false };
    let response = match exchange.begin(node_of(&http)?, &http, &mut payload, needs).await {
        Ok(body) => {
            if let Some(role) = role {
                http.extensions_mut().insert(AdmittedAs(role));
            }
            in_span(&path, &http, call(next, ServiceRequest::from_parts(http.clone(), body.into())))
                .await
        }
        Err(error) => error.error_response(),
    };
    let response = exchange.end(&http, response);
    Ok(ServiceResponse::new(http, response))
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

fn configure_extractors(config: &mut web::ServiceConfig) {
    config.app_data(
        web::JsonConfig::default()
            .limit(BODY_BYTES_MAX)
            .content_type_required(false)
            .error_handler(|error, _| unfit(Code::MalformedBody, "body", &error)),
    );
    config.app_data(
        web::FormConfig::default()
            .limit(BODY_BYTES_MAX)
            .error_handler(|error, _| unfit(Code::MalformedBody, "form", &error)),
    );
    config.app_data(
        web::PathConfig::default()
            .error_handler(|error, _| unfit(Code::InvalidArgument, "path", &error)),
    );
    config.app_data(
        web::QueryConfig::default()
            .error_handler(|error, _| unfit(Code::InvalidArgument, "query", &error)),
    );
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
    async fn build(self, all: &[AddRoutes]) -> Result<Application, ()> {
        let Self { node, hosts, permits } = self;
        let app = App::new()
            .app_data(hosts)
            .app_data(permits)
            .app_data(Arc::clone(&node))
            .app_data(web::PayloadConfig::new(BODY_BYTES_MAX))
            .configure(configure_extractors)
            .configure(|config| all.iter().for_each(|add| Routes::of(add).configure(config)))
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
        let framework = data.clone().build(&[]).await?;
        Ok(Self { data, program: Rc::new(RefCell::new((Rc::clone(&framework), 0))), framework })
    }
}

impl Service<actix_http::Request> for Router {
    type Response = ServiceResponse;
    type Error = actix_web::Error;
    type Future = BoxFuture<actix_web::Result<ServiceResponse>>;

    always_ready!();

    fn call(&self, request: actix_http::Request) -> Self::Future {
        if is_reserved(request.path())
            || is_reserved(&percent_decode_str(request.path()).decode_utf8_lossy())
        {
            return self.framework.call(request);
        }
        let (application, built) = &*self.program.borrow();
        if self.data.node.routes.count() <= *built {
            return application.call(request);
        }
        let data = self.data.clone();
        let program = Rc::clone(&self.program);
        Box::pin(async move {
            let all = added(&data.node);
            let application = data.build(&all).await.map_err(|()| {
                Error::application("a middleware of the routes has failed to start")
            })?;
            program.replace((Rc::clone(&application), all.len()));
            application.call(request).await
        })
    }
}
