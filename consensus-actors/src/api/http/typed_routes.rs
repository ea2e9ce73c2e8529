//! Learns the types of a route from its handler's signature, for `/openapi.json`.

use actix_web::{
    CustomizeResponder, FromRequest, Handler, HttpRequest, HttpResponse, Responder,
    http::{Method, StatusCode},
    web,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{
    streams::EventStream,
    user_routes::{Caller, Routes},
};
use crate::{net::access::Role, schema::Schemas};

const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";
const TEXT: &str = "text/plain";
const BINARY: &str = "application/octet-stream";

type SchemaOf = fn(&mut Schemas) -> Value;

/// A route, as `/openapi.json` shows it.
#[derive(Debug)]
pub struct RouteDescription {
    pub(super) path: String,
    pub(super) method: Method,
    pub(super) role: Option<Role>,
    pub(super) summary: Option<String>,
    /// The name of the function, unless the handler is a closure or its type is erased.
    pub(super) handler: Option<&'static str>,
    pub(super) describe: fn(&mut Signature),
}

impl RouteDescription {
    pub(super) fn untyped(path: &str, method: Method, role: Option<Role>) -> Self {
        let describe = <HttpResponse as RouteResult>::describe;
        Self { path: path.to_owned(), method, role, summary: None, handler: None, describe }
    }

    /// Says in one line what the route does.
    pub fn summary(&mut self, text: impl Into<String>) -> &mut Self {
        self.summary = Some(text.into());
        self
    }
}

/// What the arguments and the result of a handler say about its route.
#[derive(Debug, Default)]
pub struct Signature {
    pub(super) path: Option<SchemaOf>,
    pub(super) queries: Vec<SchemaOf>,
    /// With its media type, as is the answer.
    pub(super) body: Option<(&'static str, SchemaOf)>,
    pub(super) is_body_optional: bool,
    pub(super) answer: Option<(&'static str, SchemaOf)>,
    pub(super) has_any_status: bool,
}

/// An argument of a handler. For your own extractor, write `impl RouteArgument for User {}`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be described as the argument of a route",
    note = "for your own extractor, add an empty `impl RouteArgument`"
)]
pub trait RouteArgument {
    /// Adds what the argument takes from a request.
    #[doc(hidden)]
    fn describe(_: &mut Signature) {}
}

/// The result of a handler. For your own responder, write `impl RouteResult for Page {}`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be described as the result of a route",
    note = "the type in a `Json` needs `Deserialize`; for your own responder, add an empty `impl RouteResult`"
)]
pub trait RouteResult {
    /// Adds what the answer has.
    #[doc(hidden)]
    fn describe(signature: &mut Signature) {
        signature.has_any_status = true;
    }
}

macro_rules! methods {
    ($($name:ident $method:ident),+) => {
        impl Routes {
            $(#[doc = concat!("Adds a route for ", stringify!($method), ", as [`route`](Self::route) does.")]
            /// `/openapi.json` has the types of its handler's signature.
            pub fn $name<F, A>(&mut self, path: &str, role: impl Into<Option<Role>>, handler: F) -> &mut RouteDescription
            where
                F: Handler<A, Output: Responder + RouteResult + 'static>,
                A: FromRequest + RouteArgument + 'static,
            {
                let description = RouteDescription {
                    handler: function_name(std::any::type_name::<F>()),
                    describe: |signature| {
                        A::describe(signature);
                        F::Output::describe(signature);
                    },
                    ..RouteDescription::untyped(path, Method::$method, role.into())
                };
                self.add_described(description, web::$name().to(handler))
            })+
        }
    };
}

methods!(get GET, post POST, put PUT, patch PATCH, delete DELETE);

fn function_name(type_name: &'static str) -> Option<&'static str> {
    let without_arguments = type_name.split('<').next()?;
    without_arguments.rsplit("::").next().filter(|name| !name.is_empty() && !name.contains('{'))
}

fn text(_: &mut Schemas) -> Value {
    json!({ "type": "string" })
}

fn binary(_: &mut Schemas) -> Value {
    json!({ "type": "string", "format": "binary" })
}

impl RouteArgument for Caller {}
impl RouteArgument for HttpRequest {}
impl RouteArgument for () {}
impl<T: ?Sized> RouteArgument for web::Data<T> {}
impl<T: Clone> RouteArgument for web::ReqData<T> {}
impl<T> RouteArgument for web::Header<T> {}

impl<T: DeserializeOwned> RouteArgument for web::Path<T> {
    fn describe(signature: &mut Signature) {
        signature.path = Some(Schemas::of_type::<T>);
    }
}

impl<T: DeserializeOwned> RouteArgument for web::Query<T> {
    fn describe(signature: &mut Signature) {
        signature.queries.push(Schemas::of_type::<T>);
    }
}

/// Each line has a type, the trait, the field of the signature, its media type and its schema.
macro_rules! contents {
    ($([$($parameter:ident)?] $kind:ty: $role:ident, $field:ident = $media_type:expr, $schema:expr;)+) => {
        $(impl<$($parameter: DeserializeOwned)?> $role for $kind {
            fn describe(signature: &mut Signature) {
                signature.$field = Some(($media_type, $schema));
            }
        })+
    };
}

contents! {
[T] web::Json<T>: RouteArgument, body = JSON, Schemas::of_type::<T>;
[T] web::Form<T>: RouteArgument, body = FORM, Schemas::of_type::<T>;
[] String: RouteArgument, body = TEXT, text;
[] web::Bytes: RouteArgument, body = BINARY, binary;
[] web::Payload: RouteArgument, body = BINARY, binary;
[T] web::Json<T>: RouteResult, answer = JSON, Schemas::of_type::<T>;
[] String: RouteResult, answer = TEXT, text;
[] &'static str: RouteResult, answer = TEXT, text;
[] web::Bytes: RouteResult, answer = BINARY, binary;
}

impl<T> RouteResult for EventStream<T> {
    fn describe(signature: &mut Signature) {
        signature.answer = Some(("text/event-stream", text));
    }
}

impl<T: RouteArgument> RouteArgument for Option<T> {
    fn describe(signature: &mut Signature) {
        let had_body = signature.body.is_some();
        T::describe(signature);
        signature.is_body_optional |= !had_body && signature.body.is_some();
    }
}

impl<T: RouteArgument, E> RouteArgument for Result<T, E> {
    fn describe(signature: &mut Signature) {
        T::describe(signature);
    }
}

/// actix-web passes the arguments of a handler as a tuple.
macro_rules! tuples {
    () => {};
    ($first:ident $($rest:ident)*) => {
        impl<$first: RouteArgument, $($rest: RouteArgument),*> RouteArgument for ($first, $($rest),*) {
            fn describe(signature: &mut Signature) {
                $first::describe(signature);
                $($rest::describe(signature);)*
            }
        }
        tuples!($($rest)*);
    };
}

tuples!(A B C D E F G H I J K L M N O P);

impl<B> RouteResult for HttpResponse<B> {}
impl RouteResult for () {}
impl RouteResult for web::Redirect {}
impl RouteResult for web::Html {}

impl<T: RouteResult> RouteResult for Option<T> {
    fn describe(signature: &mut Signature) {
        T::describe(signature);
    }
}

impl<T: RouteResult, E> RouteResult for Result<T, E> {
    fn describe(signature: &mut Signature) {
        T::describe(signature);
    }
}

impl<T: RouteResult> RouteResult for (T, StatusCode) {
    fn describe(signature: &mut Signature) {
        T::describe(signature);
        signature.has_any_status = true;
    }
}

impl<T: RouteResult> RouteResult for CustomizeResponder<T> {
    fn describe(signature: &mut Signature) {
        <(T, StatusCode)>::describe(signature);
    }
}
