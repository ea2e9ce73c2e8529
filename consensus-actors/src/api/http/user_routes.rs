//! The program's own routes.
//!
//! An actix-web application cannot change. So each worker has one for the framework's paths, and
//! one for all others, which it builds again when routes were added.

use std::{
    cell::{Cell, RefCell},
    future::{Ready, ready},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use actix_service::{
    IntoServiceFactory, Service, ServiceFactory, Transform, always_ready,
    boxed::{BoxFuture, BoxService, RcService, rc_service},
    fn_service,
};
use actix_web::{
    App, FromRequest, HttpMessage, HttpRequest, HttpResponse, Resource, ResponseError, Route,
    body::{self, BodySize, BoxBody, MessageBody},
    dev::{AppConfig, Payload, ResourceDef, ServiceRequest, ServiceResponse},
    error::InternalError,
    http::{
        Method,
        header::{HeaderValue, X_FORWARDED_PROTO},
    },
    middleware::{Next, from_fn},
    test::TestRequest,
    web,
};
use consensus_core::Outcome;
use percent_encoding::percent_decode_str;

use super::{
    BODY_BYTES_MAX, auth,
    connections::AllConnections,
    dispatch::{Exchange, Needs, dispatch, dispatch_public, wrong_method},
    moments,
    origin::Hosts,
    problem::ProgramRoute,
    routes::{RESERVED, ROUTES, is_reserved},
    server,
    typed_routes::RouteDescription,
};
use crate::{
    base::{
        attempt::catch_panic,
        error::{Code, Error, Result},
    },
    group::{
        calls::hangup::Hangup,
        replica::{Collected, Inbox},
    },
    net::access::Role,
    node::{Node, Shared, SharedHandle, extensions::routes::RouteSource},
    telemetry::trace::in_span,
};

/// The routes that [`Node::routes`] adds.
#[derive(Default)]
pub struct Routes {
    /// The routes of each path, in the order in which the paths were added.
    paths: Vec<PathRoutes>,
    descriptions: Vec<RouteDescription>,
    data: Vec<AddData>,
    /// The innermost comes first.
    middleware: Vec<AddMiddleware>,
}

struct PathRoutes {
    path: String,
    /// Each route, with the role that it needs.
    routes: Vec<(Route, Option<Role>)>,
    methods: Vec<Method>,
}

type AddData = Box<dyn Fn(Resource) -> Resource>;
type AddMiddleware = Box<dyn Fn(Route) -> Route>;
type AddRoutes = Arc<dyn Fn(&mut Routes) + Send + Sync>;

impl RouteSource for AddRoutes {}

impl Routes {
    /// Adds a route for callers with at least this role. With `None`, it needs no credentials.
    ///
    /// A route for GET also answers HEAD, unless its path has a route for that.
    pub fn route(&mut self, path: &str, role: impl Into<Option<Role>>, route: Route) -> &mut Self {
        let role = role.into();
        let describe = |method| RouteDescription::untyped(path, method, role);
        self.descriptions.extend(methods_of(&route).into_iter().map(describe));
        self.add(path, role, route);
        self
    }

    pub(super) fn add_described(
        &mut self,
        description: RouteDescription,
        route: Route,
    ) -> &mut RouteDescription {
        self.add(&description.path, description.role, route);
        self.descriptions.push_mut(description)
    }

    /// Adds a value for the handlers of these routes, such as `web::Data::new(client)`. They have
    /// one value of each type.
    pub fn app_data<T: Clone + 'static>(&mut self, data: T) -> &mut Self {
        self.data.push(Box::new(move |resource| resource.app_data(data.clone())));
        self
    }

    /// Adds actix-web middleware to all routes of this call of [`Node::routes`]. The middleware
    /// that is added last runs first.
    ///
    /// It gets the requests to their paths with any method, so it can answer a CORS preflight. It
    /// also gets those that the node refuses for a role or a limit, without their bodies. It can
    /// add headers to such a refusal, but the handler does not run.
    pub fn wrap<M, B>(&mut self, middleware: M) -> &mut Self
    where
        M: Transform<
                BoxService<ServiceRequest, ServiceResponse, actix_web::Error>,
                ServiceRequest,
                Response = ServiceResponse<B>,
                Error = actix_web::Error,
                InitError = (),
            > + 'static,
        B: MessageBody + 'static,
    {
        let middleware = Rc::new(middleware);
        self.middleware.push(Box::new(move |route| route.wrap(Rc::clone(&middleware))));
        self
    }

    fn of(add: &AddRoutes) -> Self {
        let mut routes = Self::default();
        add(&mut routes);
        routes
    }

    fn add(&mut self, path: &str, role: Option<Role>, route: Route) {
        let methods = methods_of(&route);
        match self.paths.iter_mut().find(|known| known.path == path) {
            Some(known) => {
                known.routes.push((route, role));
                known.methods.extend(methods);
            }
            None => self.paths.push(PathRoutes {
                path: path.to_owned(),
                routes: vec![(route, role)],
                methods,
            }),
        }
    }

    fn configure(self, config: &mut web::ServiceConfig) {
        for PathRoutes { path, routes, methods } in self.paths {
            let get_has_head = methods.contains(&Method::GET) && !methods.contains(&Method::HEAD);
            let wrong_method_route = web::to(move |request: HttpRequest| {
                let allowed = Vec::from_iter(methods.iter().map(Method::as_str));
                ready(wrong_method(&request, &allowed, get_has_head))
            });
            let resource =
                self.data.iter().fold(web::resource(&path), |resource, add| add(resource));
            let resource = routes
                .into_iter()
                .chain([(wrong_method_route, None)])
                .map(|(route, role)| guarded(&path, role, route, &self.middleware))
                .fold(resource, Resource::route);
            config.service(resource.wrap_fn(move |mut request, routes| {
                // The connection remembers the real method, and sends no body.
                if get_has_head && request.method() == Method::HEAD {
                    request.head_mut().method = Method::GET;
                    request.extensions_mut().insert(SentAsHead);
                }
                routes.call(request)
            }));
        }
    }
}

/// Marks a HEAD request that the route for GET answers.
struct SentAsHead;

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
    /// of it. The routes are served at the addresses of the settings `http` and `public_http`.
    /// [`http`](crate::http) has an example.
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

pub(super) fn described_routes(node: &Shared) -> Vec<RouteDescription> {
    added(node).iter().flat_map(|add| Routes::of(add).descriptions).collect()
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
    /// The name of its token or certificate; `None` on a loopback connection without TLS, which
    /// the public listener does not accept as a caller.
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
            let mut extensions = request.extensions_mut();
            let AdmittedAs(role) = extensions.get_or_insert(AdmittedAs(principal.role));
            *role = principal.role.max(*role);
        }
        let caller = principal.map(|principal| Self { name: principal.name, role: principal.role });
        ready(caller.map_err(Error::before_handler))
    }
}

/// The role that the caller of a request must keep for as long as the answer is streamed.
struct AdmittedAs(Role);

/// Checks that the caller of one of the program's routes still has the role that has admitted it.
pub(super) fn check_role_again(request: &HttpRequest) -> Result {
    let Some(role) = request.extensions().get::<AdmittedAs>().map(|admitted| admitted.0) else {
        return Ok(());
    };
    let caller = auth::authenticate(node_of(request)?, request);
    caller.and_then(|caller| caller.require(role)).map_err(Error::before_handler)
}

fn node_of(request: &HttpRequest) -> Result<&Arc<Shared>> {
    request.app_data().ok_or_else(|| Error::application("add this route with `Node::routes`"))
}

/// Puts the program's middleware around a route, and the node's checks around both.
fn guarded(
    path: &str,
    role: Option<Role>,
    mut route: Route,
    middleware: &[AddMiddleware],
) -> Route {
    let has_middleware = !middleware.is_empty();
    if has_middleware {
        route = route.wrap(from_fn(stop_if_refused));
        route = middleware.iter().fold(route, |route, add| add(route));
    }
    let guard = Rc::new(RouteGuard { path: path.to_owned(), role, has_middleware });
    route.wrap(from_fn(move |request, next| check_and_call(Rc::clone(&guard), request, next)))
}

/// What the node's checks need to know of a route.
struct RouteGuard {
    path: String,
    role: Option<Role>,
    has_middleware: bool,
}

async fn check_and_call(
    guard: Rc<RouteGuard>,
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    let (http, mut payload) = request.into_parts();
    let mut exchange = Exchange::new(&http);
    let needs =
        Needs { role: guard.role, delays_shutdown: true, reads_body: true, logs_body: false };
    let is_head = http.extensions().contains::<SentAsHead>();
    let admitted = exchange.begin(node_of(&http)?, &http, &mut payload, needs).await;
    let admitted = admitted.and_then(|body| moments::refuse_header(&http).map(|()| body));
    let Handled { request, mut response } = match admitted {
        Ok(body) => {
            call_admitted(&guard, next, ServiceRequest::from_parts(http, body.into())).await
        }
        // A foreign page must run none of the program's code with the trust of its browser.
        Err(error) if guard.has_middleware && error.code() != Code::ForeignOrigin => {
            call_refused(error, next, ServiceRequest::from_request(http)).await
        }
        Err(error) => Handled { request: Some(http), response: error.error_response() },
    };
    // A stream may never end, and the connection would wait for that although it sends nothing.
    if is_head && response.body().size() == BodySize::Stream {
        response = response.set_body(BoxBody::new(body::None::new()));
    }
    let response = exchange.end(response);
    match request {
        Some(request) => Ok(ServiceResponse::new(request, response)),
        // Without its request, actix-web takes an answer only in the form of an error.
        None => Err(InternalError::from_response("the route has failed", response).into()),
    }
}

/// The answer of the program's middleware and handler.
struct Handled {
    /// `None` if it was lost with an error or a panic. No clone is kept meanwhile, because
    /// actix-web panics if a middleware changes a request that has one.
    request: Option<HttpRequest>,
    response: HttpResponse,
}

/// What the node has decided about a request that is on its way through the program's middleware.
#[derive(Clone)]
enum Verdict {
    Admitted,
    /// The error is taken out when it becomes the answer.
    Refused(Rc<Cell<Option<Error>>>),
}

async fn call_admitted(
    guard: &RouteGuard,
    next: Next<BoxBody>,
    request: ServiceRequest,
) -> Handled {
    if let Some(role) = guard.role {
        request.extensions_mut().insert(AdmittedAs(role));
    }
    if guard.has_middleware {
        request.extensions_mut().insert(Verdict::Admitted);
    }
    let route = ProgramRoute {
        may_have_effects: !matches!(*request.method(), Method::GET | Method::HEAD),
        is_public: server::is_public(request.request()),
    };
    let mut returned_request = None;
    let request_for_span = request.request().clone();
    let traced = in_span(&guard.path, &request_for_span, async {
        let handled = route.scope(call(next, request)).await;
        returned_request = handled.request;
        handled.response
    });
    // The middleware runs only below, and must not find a clone: see `Handled::request`.
    drop(request_for_span);
    let response = traced.await;
    Handled { request: returned_request, response }
}

/// Passes a refusal through the program's middleware, which may log it or add the headers of CORS.
async fn call_refused(error: Error, next: Next<BoxBody>, request: ServiceRequest) -> Handled {
    let refusal = Rc::new(Cell::new(Some(error.clone())));
    request.extensions_mut().insert(Verdict::Refused(Rc::clone(&refusal)));
    let mut handled = call(next, request).await;
    // A middleware that answers by itself, such as a cache, must not overrule the node.
    let has_skipped_refusal = refusal.take().is_some();
    if has_skipped_refusal || handled.response.status().is_success() {
        handled.response = error.error_response();
    }
    handled
}

/// Stands between the program's middleware and its handler, and lets only admitted requests pass.
async fn stop_if_refused(
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    let verdict = request.extensions().get::<Verdict>().cloned();
    let refusal = match verdict {
        Some(Verdict::Admitted) => return next.call(request).await,
        Some(Verdict::Refused(refusal)) => refusal.take(),
        None => None,
    };
    let message = "a middleware has dropped the extensions of the request; it must keep them";
    Ok(request.error_response(refusal.unwrap_or_else(|| Error::application(message))))
}

async fn call(next: Next<BoxBody>, request: ServiceRequest) -> Handled {
    match catch_panic(async { next.call(request).await }).await {
        Ok(Ok(answer)) => {
            let (request, response) = answer.into_parts();
            Handled { request: Some(request), response }
        }
        Ok(Err(error)) => Handled { request: None, response: error.error_response() },
        Err(_) => {
            let error = Error::new(Code::Panicked, "the handler has panicked; see the node's log");
            let response = error.having(Outcome::Unknown).error_response();
            Handled { request: None, response }
        }
    }
}

fn unfit(code: Code, part: &str, error: &dyn std::fmt::Display) -> actix_web::Error {
    Error::new(code, format!("the {part} does not fit this route: {error}")).before_handler().into()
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

/// What all applications of a listener have.
#[derive(Clone)]
pub(super) struct AppData {
    pub(super) node: SharedHandle,
    pub(super) hosts: Arc<Hosts>,
    pub(super) connections: Arc<AllConnections>,
    pub(super) is_public: bool,
}

impl AppData {
    async fn build(self, all: &[AddRoutes]) -> Result<Application, ()> {
        let Self { node, hosts, connections, is_public } = self;
        let node: Arc<Shared> = Arc::clone(&node);
        let app = App::new()
            .app_data(hosts)
            .app_data(connections)
            .app_data(Arc::clone(&node))
            .app_data(web::PayloadConfig::new(BODY_BYTES_MAX))
            .configure(configure_extractors)
            .configure(|config| all.iter().for_each(|add| Routes::of(add).configure(config)));
        let app = if is_public {
            app.default_service(fn_service(move |request| {
                dispatch_public(Arc::clone(&node), request)
            }))
        } else {
            app.default_service(fn_service(move |request| dispatch(Arc::clone(&node), request)))
        };
        app.into_factory().new_service(AppConfig::default()).await.map(rc_service)
    }
}

/// Passes each request of a worker to one of its two applications.
pub(super) struct Router {
    data: AppData,
    has_tls: bool,
    framework: Application,
    /// The other one, and how many calls of [`Node::routes`] it has.
    program: Rc<RefCell<(Application, usize)>>,
}

impl Router {
    pub(super) async fn new(data: AppData, has_tls: bool) -> Result<Self, ()> {
        Inbox::collect_on_this_thread(Collected::AllCalls);
        let framework = data.clone().build(&[]).await?;
        Ok(Self {
            data,
            has_tls,
            program: Rc::new(RefCell::new((Rc::clone(&framework), 0))),
            framework,
        })
    }
}

impl Service<actix_http::Request> for Router {
    type Response = ServiceResponse;
    type Error = actix_web::Error;
    type Future = BoxFuture<actix_web::Result<ServiceResponse>>;

    always_ready!();

    fn call(&self, mut request: actix_http::Request) -> Self::Future {
        if is_reserved(request.path())
            || is_reserved(&percent_decode_str(request.path()).decode_utf8_lossy())
        {
            // Only the framework's routes notice a hangup. The program's may have steps to finish.
            return match request.conn_data::<Hangup>().cloned() {
                Some(hangup) => Box::pin(hangup.scope(self.framework.call(request))),
                None => self.framework.call(request),
            };
        }
        // Only its own server can tell actix-web that a listener has TLS. Without this header, a
        // middleware that redirects to HTTPS would do so forever.
        if self.has_tls && !request.headers().contains_key(X_FORWARDED_PROTO) {
            request.headers_mut().insert(X_FORWARDED_PROTO, HeaderValue::from_static("https"));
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
