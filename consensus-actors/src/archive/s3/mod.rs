//! Keeps an archive in an S3 bucket. The usual `AWS_*` variables configure the client.

mod connection;

use std::{env, io, thread, time::Duration};

use futures_util::TryStreamExt;
use object_store::{
    BackoffConfig, ObjectStore, ObjectStoreExt, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum},
    path::Path,
    prefix::PrefixStore,
};

use self::connection::Connection;
use super::store::{REQUESTS_AT_ONCE, Store};

/// A request is repeated for so long while the server throttles or fails.
const RETRY_TIME: Duration = Duration::from_secs(60);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(3);

/// Each list is one source of credentials, and has the settings that it needs. The client takes the
/// first complete source.
const SOURCES_OF_CREDENTIALS: [&[Key]; 5] = [
    &[Key::AccessKeyId, Key::SecretAccessKey],
    &[Key::WebIdentityTokenFile, Key::RoleArn],
    &[Key::ContainerCredentialsRelativeUri],
    &[Key::ContainerCredentialsFullUri, Key::ContainerAuthorizationTokenFile],
    &[Key::MetadataEndpoint],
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
        let mut builder = AmazonS3Builder::from_env();
        // A bucket with Object Lock refuses uploads without a checksum, and a few servers those with one.
        if !env::var("AWS_REQUEST_CHECKSUM_CALCULATION")
            .is_ok_and(|when| when.eq_ignore_ascii_case("when_required"))
        {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        check_credentials(&builder)?;
        check_endpoint(&builder)?;
        let backoff = BackoffConfig { max_backoff: RETRY_PAUSE_MAX, ..BackoffConfig::default() };
        let retry = RetryConfig { max_retries: usize::MAX, retry_timeout: RETRY_TIME, backoff };
        let client = builder
            .with_bucket_name(bucket)
            .with_retry(retry)
            // Some servers can delete only one object with each request.
            .with_disable_bulk_delete(true)
            .with_http_connector(Connection::new());
        Ok(Self { objects: PrefixStore::new(client.build()?, folder) })
    }
}

/// With half of a web identity or of a container's credentials, or with none, the client would use the
/// role of the machine, or wait for a metadata service that most machines lack.
fn check_credentials(builder: &AmazonS3Builder) -> io::Result<()> {
    let is_set = |key: &&Key| builder.get_config_value(key).is_some();
    for source in SOURCES_OF_CREDENTIALS {
        let Some(present) = source.iter().find(is_set) else { continue };
        let Some(missing) = source.iter().find(|key| !is_set(key)) else { return Ok(()) };
        let [present, missing] = [present, missing].map(|key| key.as_ref().to_uppercase());
        return Err(io::Error::other(format!(
            "the credentials are incomplete; set {missing}, or unset {present}"
        )));
    }
    Err(io::Error::other(
        "there are no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or see \
         docs/backup.md#s3",
    ))
}

fn check_endpoint(builder: &AmazonS3Builder) -> io::Result<()> {
    let is_url =
        |text: &str| text.parse::<ureq::http::Uri>().is_ok_and(|url| url.scheme().is_some());
    let endpoints = [Key::Endpoint, Key::S3Endpoint].map(|key| builder.get_config_value(&key));
    if endpoints.iter().flatten().any(|url| !is_url(url)) {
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

    fn get_each(&self, names: &[String]) -> Vec<io::Result<Vec<u8>>> {
        at_once(names, |name| self.get(name))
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
        let objects = self.objects.list(Some(&folder.into()));
        let paths: Vec<Path> = wait_for(objects.map_ok(|object| object.location).try_collect())?;
        // A point needs those before it, so the last ones go first.
        for batch in paths.rchunks(REQUESTS_AT_ONCE) {
            for deleted in at_once(batch, |path| wait_for(self.objects.delete(path))) {
                match deleted {
                    // A second archiver, or an attempt whose answer was lost, has deleted it.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    deleted => deleted?,
                }
            }
        }
        Ok(())
    }
}

/// Makes one request for each item, each on a thread of its own.
fn at_once<T: Sync, R: Send>(items: &[T], request: impl Fn(&T) -> R + Sync) -> Vec<R> {
    thread::scope(|scope| {
        let threads = Vec::from_iter(items.iter().map(|item| scope.spawn(|| request(item))));
        threads.into_iter().map(|thread| thread.join().expect("a request does not panic")).collect()
    })
}

/// Each call has a runtime of its own, so a request may block it.
fn wait_for<T>(call: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(call)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: half of a source of credentials is refused, also if the client could turn to another.
    #[test]
    fn incomplete_credentials_are_refused() {
        let check = |keys: &[Key]| {
            let set = |builder: AmazonS3Builder, key: &Key| builder.with_config(*key, "value");
            check_credentials(&keys.iter().fold(AmazonS3Builder::new(), set))
        };
        assert!(check(&[]).is_err());
        for source in SOURCES_OF_CREDENTIALS {
            check(source).unwrap();
            for half in source.iter().filter(|_| source.len() > 1) {
                assert!(check(&[*half, Key::MetadataEndpoint]).is_err(), "{half:?}");
            }
        }
        let error = check(&[Key::WebIdentityTokenFile]).unwrap_err().to_string();
        assert!(
            error.ends_with("set AWS_ROLE_ARN, or unset AWS_WEB_IDENTITY_TOKEN_FILE"),
            "{error}"
        );
    }
}
