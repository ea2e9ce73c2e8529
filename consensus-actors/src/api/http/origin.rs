//! Refuses requests that a foreign web page makes a browser send.
//!
//! Plain HTTP is for loopback only. But a browser on the same machine can reach it, and any web
//! page can make the browser send requests. Such a request has an `Origin` of another machine. If
//! the page's host name resolves to this machine, the request has a `Host` of another machine.
//!
//! Over TLS, the browser is usually on another machine, and sends its client certificate for any
//! page. A page of `localhost` is then one from the browser's machine, which the node must not trust.

use std::sync::Arc;

use actix_web::{
    HttpRequest,
    http::header::{HOST, HeaderName, ORIGIN},
};

use crate::base::error::{Code, Error, Result};

/// The host names under which a reverse proxy forwards requests, in lower case.
pub(super) struct Hosts(pub(super) Vec<String>);

pub(super) fn refuse_foreign(request: &HttpRequest) -> Result {
    if !super::server::is_local(request) {
        // The browser has checked `Host` against the node's certificate.
        if is_own_page(request)
            || host_in(request, &ORIGIN).is_none_or(|host| is_listed(request, host))
        {
            return Ok(());
        }
        let advice = "over TLS, a node answers only its own pages; to allow pages of that host, \
                      name it in `http_hosts`";
        return Err(refusal(request, &ORIGIN, advice));
    }
    let advice = "a node answers programs on its own machine, not web pages from elsewhere: call it \
                  as 127.0.0.1 or localhost, or, behind a reverse proxy, name the host in `http_hosts`";
    match [ORIGIN, HOST].iter().find(|header| !is_local(request, header)) {
        Some(header) => Err(refusal(request, header, advice)),
        None => Ok(()),
    }
}

fn refusal(request: &HttpRequest, header: &HeaderName, advice: &str) -> Error {
    let host = host_in(request, header).unwrap_or_default();
    let value = request.headers().get(header).and_then(|value| value.to_str().ok());
    let message = format!(
        "the header {header} is {:?}, which names the host {host:?}; {advice}, without a scheme or \
         a port",
        value.unwrap_or_default()
    );
    Error::new(Code::ForeignOrigin, message)
}

/// Returns whether a request over TLS comes from a page that this node has served.
fn is_own_page(request: &HttpRequest) -> bool {
    let both = request.headers().get(ORIGIN).zip(request.headers().get(HOST));
    both.is_some_and(|(origin, host)| {
        origin.as_bytes().strip_prefix(b"https://") == Some(host.as_bytes())
    })
}

/// Returns whether a header is missing, or names this machine or a host of the reverse proxy.
fn is_local(request: &HttpRequest, header: &HeaderName) -> bool {
    let Some(host) = host_in(request, header) else { return true };
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
        || is_listed(request, host)
}

/// Returns whether the setting `http_hosts` has a host.
fn is_listed(request: &HttpRequest, host: &str) -> bool {
    let hosts = request.app_data::<Arc<Hosts>>();
    !host.is_empty() && hosts.is_some_and(|hosts| hosts.0.contains(&host.to_lowercase()))
}

/// Returns the host in a header, without a scheme or a port. It is empty if the header is no text.
fn host_in<'a>(request: &'a HttpRequest, header: &HeaderName) -> Option<&'a str> {
    let value = request.headers().get(header)?.to_str().unwrap_or_default();
    let authority = value.split_once("://").map_or(value, |(_, authority)| authority);
    match authority.strip_prefix('[') {
        Some(v6) => v6.split(']').next(),
        None => authority.split(':').next(),
    }
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    fn local(header: HeaderName, value: &'static str) -> bool {
        is_local(
            &TestRequest::default().insert_header((header.clone(), value)).to_http_request(),
            &header,
        )
    }

    // Goal: the names of a reverse proxy are accepted, and parts of them are not.
    #[test]
    fn hosts_of_a_proxy_are_accepted() {
        let hosts = Arc::new(Hosts(vec!["counter.example".to_owned(), String::new()]));
        for (value, expected) in [
            ("counter.example", true),
            ("https://Counter.Example:8443", true),
            ("example", false),
            ("counter.example.evil.example", false),
            ("", false),
        ] {
            let request = TestRequest::default().app_data(Arc::clone(&hosts));
            let request = request.insert_header((ORIGIN, value)).to_http_request();
            assert_eq!(is_local(&request, &ORIGIN), expected, "{value}");
        }
    }

    // Goal: all names of this machine are accepted, and names of other machines are not.
    #[test]
    fn foreign_hosts_are_refused() {
        for host in ["localhost:4701", "LOCALHOST", "127.0.0.1:4701", "127.0.0.9", "[::1]:4701"] {
            assert!(local(HOST, host), "{host}");
        }
        for origin in ["http://localhost:3000", "http://127.0.0.1", "https://[::1]:8443"] {
            assert!(local(ORIGIN, origin), "{origin}");
        }
        for host in ["evil.example", "localhost.evil.example", "127.0.0.1.evil.example", "10.0.0.1"]
        {
            assert!(!local(HOST, host), "{host}");
        }
        for origin in ["http://evil.example", "null", "https://localhost.evil.example:443"] {
            assert!(!local(ORIGIN, origin), "{origin}");
        }
    }
}
