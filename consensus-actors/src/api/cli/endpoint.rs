//! The HTTP address of a node, with the credentials for it.

use std::{fmt, path::Path, sync::OnceLock, time::Duration};

use ureq::{
    Agent, SendBody,
    http::{HeaderValue, Request, header::AUTHORIZATION},
    middleware::MiddlewareNext,
    tls::{Certificate, ClientCert, PrivateKey, TlsConfig},
};

use super::http::TIME_LIMIT;
use crate::{
    base::error::{Error, Result},
    net::tls::{CA_FILE, CERTIFICATE_FILE, KEY_FILE, provider, read_certificates},
    storage::operator_files::read_text,
};

pub(super) struct Endpoint {
    address: String,
    tls: Option<TlsConfig>,
    authorization: Option<HeaderValue>,
    reader: OnceLock<Agent>,
}

impl Endpoint {
    pub(super) fn plain(address: String) -> Self {
        Self { address, tls: None, authorization: None, reader: OnceLock::new() }
    }

    /// Creates an endpoint for HTTPS. With a token, `directory` needs only the authority.
    pub(super) fn secure(
        address: String,
        directory: &Path,
        token_file: Option<&Path>,
    ) -> Result<Self> {
        let read = |file| -> Result<Vec<_>> {
            Ok(read_certificates(&directory.join(file))?
                .iter()
                .map(|der| Certificate::from_der(der).to_owned())
                .collect())
        };
        let mut tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(provider())
            .root_certs(read(CA_FILE)?.into());
        if token_file.is_none() {
            // This explains an expired certificate or a wrong key. The HTTP client would panic.
            crate::net::tls::Tls::of_client(directory)?;
            let path = directory.join(KEY_FILE);
            let key = PrivateKey::from_pem(read_text(&path, "copy it again")?.as_bytes());
            let key = key.map_err(|error| Error::of_file(&path, error))?;
            tls = tls.client_cert(Some(ClientCert::new_with_certs(&read(CERTIFICATE_FILE)?, key)));
        }
        let authorization = token_file.map(|path| {
            let token = read_text(path, "name a file from `tls token`")?;
            HeaderValue::try_from(format!("Bearer {}", token.trim()))
                .map_err(|_| Error::of_file(path, "it must have one line: the token"))
        });
        let authorization = authorization.transpose()?;
        Ok(Self { tls: Some(tls.build()), authorization, ..Self::plain(address) })
    }

    pub(super) fn url(&self, path: &str) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}{path}", self.address)
    }

    /// Returns an agent that keeps its connection. The node may close that just as a request is sent,
    /// so it serves only requests that are repeated.
    pub(super) fn reader(&self) -> &Agent {
        self.reader.get_or_init(|| self.agent(TIME_LIMIT))
    }

    pub(super) fn agent(&self, time_limit: Duration) -> Agent {
        let authorization = self.authorization.clone();
        Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(Some(time_limit))
            // A proxy for external traffic must not be used between an operator and a node.
            .proxy(None)
            .max_redirects(0)
            .tls_config(self.tls.clone().unwrap_or_default())
            .middleware(move |mut request: Request<SendBody<'_>>, next: MiddlewareNext<'_>| {
                request
                    .headers_mut()
                    .extend(authorization.clone().map(|credentials| (AUTHORIZATION, credentials)));
                next.handle(request)
            })
            .build()
            .into()
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}
