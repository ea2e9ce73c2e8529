//! Keeps an archive in an S3 bucket. The usual `AWS_*` variables configure the client.

use std::{io, time::Duration};

use futures_util::{StreamExt, TryStreamExt};
use http_body_util::BodyExt;
use object_store::{
    ClientOptions, ObjectStore, ObjectStoreExt, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey},
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    },
    path::Path,
    prefix::PrefixStore,
};
use ureq::{
    Agent,
    http::{Method, Request, Response},
    tls::{Certificate, TlsConfig},
};

use super::{objects::OBJECT_BYTES_MAX, store::Store};
use crate::net::tls::provider;

/// How long the server may take to accept a connection, and to begin its answer.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// The limit for a whole request, which has a few MiB.
const TIME_LIMIT: Duration = Duration::from_secs(180);

const RETRIES_MAX: usize = 5;
const RETRY_TIME: Duration = Duration::from_secs(30);

/// The settings of which one must say where the credentials come from.
const SOURCES_OF_CREDENTIALS: [AmazonS3ConfigKey; 5] = [
    AmazonS3ConfigKey::AccessKeyId,
    AmazonS3ConfigKey::WebIdentityTokenFile,
    AmazonS3ConfigKey::ContainerCredentialsRelativeUri,
    AmazonS3ConfigKey::ContainerCredentialsFullUri,
    AmazonS3ConfigKey::MetadataEndpoint,
];

pub(crate) struct Bucket {
    objects: PrefixStore<AmazonS3>,
}

impl Bucket {
    /// `location` is the name of a bucket, and perhaps a slash and a folder.
    pub(crate) fn open(location: &str) -> io::Result<Self> {
        let (bucket, folder) = location.split_once('/').unwrap_or((location, ""));
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        if bucket.is_empty() || !bucket.bytes().all(is_allowed) {
            return Err(io::Error::other(
                "write s3://BUCKET/FOLDER, and name the server in AWS_ENDPOINT_URL",
            ));
        }
        let folder = Path::parse(folder).map_err(io::Error::other)?;
        let builder = AmazonS3Builder::from_env();
        check_settings(&builder)?;
        let retry = RetryConfig {
            max_retries: RETRIES_MAX,
            retry_timeout: RETRY_TIME,
            ..RetryConfig::default()
        };
        let client = builder
            .with_bucket_name(bucket)
            .with_retry(retry)
            .with_http_connector(Connection::new());
        Ok(Self { objects: PrefixStore::new(client.build()?, folder) })
    }
}

fn check_settings(builder: &AmazonS3Builder) -> io::Result<()> {
    // The client would otherwise wait for a metadata service that most machines lack.
    if SOURCES_OF_CREDENTIALS.iter().all(|key| builder.get_config_value(key).is_none()) {
        return Err(io::Error::other(
            "there are no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or see \
             docs/continuous-backup.md#s3",
        ));
    }
    let is_url =
        |text: &str| text.parse::<ureq::http::Uri>().is_ok_and(|url| url.scheme().is_some());
    if builder.get_config_value(&AmazonS3ConfigKey::Endpoint).is_some_and(|url| !is_url(&url)) {
        return Err(io::Error::other(
            "AWS_ENDPOINT_URL must be a URL that begins with https:// or http://",
        ));
    }
    Ok(())
}

impl Store for Bucket {
    fn put(&self, name: &str, content: &[u8]) -> io::Result<()> {
        wait_for(self.objects.put(&name.into(), content.to_vec().into())).map(drop)
    }

    fn get(&self, name: &str) -> io::Result<Vec<u8>> {
        wait_for(async { Ok(self.objects.get(&name.into()).await?.bytes().await?.into()) })
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let listed = wait_for(self.objects.list_with_delimiter(Some(&folder.into())))?;
        let objects = listed.objects.into_iter().map(|object| object.location);
        let paths = objects.chain(listed.common_prefixes);
        Ok(paths.filter_map(|path| path.filename().map(str::to_owned)).collect())
    }

    fn lengths(&self, folder: &str) -> io::Result<Vec<(String, u64)>> {
        let objects = wait_for(self.objects.list_with_delimiter(Some(&folder.into())))?.objects;
        Ok(objects
            .iter()
            .filter_map(|object| Some((object.location.filename()?.to_owned(), object.size)))
            .collect())
    }

    fn remove(&self, folder: &str) -> io::Result<()> {
        let paths = self.objects.list(Some(&folder.into())).map_ok(|object| object.location);
        wait_for(self.objects.delete_stream(paths.boxed()).try_for_each(async |_| Ok(())))
    }
}

/// Each call has a runtime of its own, so a request may block it.
fn wait_for<T>(call: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(call)?)
}

/// Sends the requests with the HTTP client that the command line has anyway.
#[derive(Clone, Debug)]
struct Connection(Agent);

impl Connection {
    fn new() -> Self {
        let authorities = rustls_native_certs::load_native_certs().certs;
        let authorities = authorities.iter().map(|der| Certificate::from_der(der).to_owned());
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(provider())
            .root_certs(authorities.into());
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .timeout_connect(Some(SILENCE_MAX))
            .timeout_recv_response(Some(SILENCE_MAX))
            .timeout_global(Some(TIME_LIMIT))
            .tls_config(tls.build());
        Self(config.build().into())
    }

    fn send(&self, request: Request<&[u8]>) -> Result<HttpResponse, ureq::Error> {
        let has_body = [Method::PUT, Method::POST].contains(request.method());
        let response =
            if has_body { self.0.run(request)? } else { self.0.run(request.map(drop))? };
        let (head, mut body) = response.into_parts();
        let content = body.with_config().limit(OBJECT_BYTES_MAX).read_to_vec()?;
        Ok(Response::from_parts(head, content.into()))
    }
}

impl HttpConnector for Connection {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connection {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let content = body.collect().await?.to_bytes();
        // With this kind, the request is repeated. None of ours does harm then.
        self.send(Request::from_parts(head, &content))
            .map_err(|error| HttpError::new(HttpErrorKind::Request, error))
    }
}
