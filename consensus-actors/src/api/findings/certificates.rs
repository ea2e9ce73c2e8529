//! The findings about a node's certificates.

use super::Findings;
use crate::{
    answers::NodeStatus,
    net::tls::{PUBLIC_WARN_DAYS, WARN_DAYS},
};

pub(super) fn check(status: &NodeStatus, out: &mut Findings) {
    let node = status.node;
    let tls = status.tls.as_ref();
    let public = status.public_tls.as_ref();
    let expiry = |days: f64| {
        if days < 0.0 { "has expired".to_owned() } else { format!("expires in {days:.1} days") }
    };
    if let Some(days) = tls.map(|tls| tls.days_left).filter(|days| *days < WARN_DAYS) {
        out.add(
            format!("the certificate of node {node}, or its issuer, {}", expiry(days)),
            "`tls renew DIR`, and copy the new files to the nodes; for an issuer, see \
             docs/operating.md#replace-the-authority",
        );
    }
    if let Some(days) = public.map(|tls| tls.days_left).filter(|days| *days < PUBLIC_WARN_DAYS) {
        out.add(
            format!("the public certificate of node {node} {}", expiry(days)),
            "renew it, and put the new files into `public_tls_dir`",
        );
    }
    let reload_error = tls.and_then(|tls| tls.reload_error.as_ref());
    if let Some(error) = reload_error.or_else(|| public?.reload_error.as_ref()) {
        out.add(format!("node {node}: {error}"), "correct the file, then run `doctor`");
    }
    if tls.is_some_and(|tls| tls.mode == "optional") {
        out.add(
            format!("node {node} still accepts plain TCP"),
            "once all nodes have TLS: `serve --tls-mode required`",
        );
    }
}
