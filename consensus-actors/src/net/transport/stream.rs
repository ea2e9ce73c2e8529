//! A connection, with or without TLS.

use std::sync::Arc;

use consensus_core::NodeId;
use tokio::io::{AsyncRead, AsyncWrite};

use super::peer_rejection::{Cause, PeerRejection};
use crate::{
    net::tls::{PeerCertificate, Tls},
    surroundings::network::Connection,
};

/// A connection. Its two halves are used separately.
pub(crate) struct Stream {
    pub(crate) read: Box<dyn AsyncRead + Send + Unpin>,
    pub(crate) write: Box<dyn AsyncWrite + Send + Unpin>,
    /// With TLS: the credentials of this end, and the certificate of the other.
    pub(crate) secured: Option<Arc<(Tls, PeerCertificate)>>,
}

impl Stream {
    pub(super) fn certificate(&self) -> Option<&PeerCertificate> {
        self.secured.as_deref().map(|(_, certificate)| certificate)
    }

    /// Checks that the other end is the node that it claims to be, if it has a certificate.
    pub(super) fn check_node(&self, claimed: NodeId) -> Result<(), PeerRejection> {
        let Some(other) =
            self.certificate().filter(|certificate| certificate.node != Some(claimed))
        else {
            return Ok(());
        };
        let reason = format!(
            "the certificate of {:?} does not name {claimed}; check --peers and `tls.dir`",
            other.name()
        );
        Err(PeerRejection::new(Cause::Mistaken, reason))
    }
}

impl From<Connection> for Stream {
    fn from(Connection { read, write }: Connection) -> Self {
        Self { read, write, secured: None }
    }
}
