//! Compresses, encrypts, stores and verifies the objects of an archive.

use std::io::{self, Read, Write};

use age::{Decryptor, Encryptor, Identity, Recipient};
use sha2::{Digest, Sha256};

use super::store::{REQUESTS_AT_ONCE, Store};
use crate::node::data_directory::seed::{
    format::{Part, Reader},
    write_all_parts,
};

/// No object is longer, also without its compression. A usual one has a few MiB.
pub(super) const OBJECT_BYTES_MAX: u64 = 256 << 20;

/// Objects are read together until they have this size.
const BATCH_BYTES: u64 = 32 << 20;

/// The archiver may share its machine with a node, so this is the fastest usual level.
const COMPRESSION_LEVEL: i32 = 1;

const START_OF_ENCRYPTED: &[u8] = b"age-encryption.org/";

pub(crate) struct Archive {
    pub(crate) store: Box<dyn Store>,
    /// The public keys to which new objects are encrypted.
    pub(crate) recipients: Vec<String>,
    /// The secret keys with which objects are read.
    pub(crate) identities: Vec<Box<dyn Identity + Send + Sync>>,
}

/// Reads a public key. The error does not repeat the text, which may be a secret key.
pub(crate) fn parse_recipient(key: &str) -> io::Result<Box<dyn Recipient>> {
    if let Ok(recipient) = key.parse::<age::pq::Recipient>() {
        return Ok(Box::new(recipient));
    }
    #[expect(deprecated, reason = "`age-keygen` makes such keys unless it is given -pq")]
    let recipient = key.parse::<age::x25519::Recipient>().map_err(|_| {
        io::Error::other(
            "--encrypt-to needs a public key from `age-keygen`, which begins with age1",
        )
    })?;
    Ok(Box::new(recipient))
}

/// Returns whether an object is missing or damaged. After other errors, it may be intact.
pub(crate) fn is_loss(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData)
}

fn missing(path: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("the object {path} is missing"))
}

fn damaged(path: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the object {path} is damaged"))
}

pub(super) fn data_path(generation: &str, hash: &str) -> String {
    format!("{generation}/data/{hash}")
}

impl Archive {
    pub(crate) fn new(store: impl Store + 'static) -> Self {
        Self { store: Box::new(store), recipients: Vec::new(), identities: Vec::new() }
    }

    /// Stores parts as one object, and returns its hash.
    pub(super) fn put_parts(&self, generation: &str, parts: &[Part]) -> io::Result<String> {
        let mut plain = Vec::new();
        write_all_parts(&mut plain, |out| parts.iter().try_for_each(|part| out.put(part)))?;
        let stored = self.encrypt(compress(&plain)?)?;
        self.put(&data_path(generation, ""), &stored)
    }

    /// Returns the parts in the stored bytes of an object.
    pub(super) fn parts_in(&self, stored: Vec<u8>) -> io::Result<Vec<Part>> {
        let plain = decompress(&self.decrypt(stored)?)?;
        let mut parts = Reader::new(plain.as_slice())?;
        std::iter::from_fn(|| parts.next_part().transpose()).collect()
    }

    /// Stores bytes under a name that consists of `prefix` and their hash. Returns the hash.
    pub(super) fn put(&self, prefix: &str, stored: &[u8]) -> io::Result<String> {
        let hash = hash_of(stored);
        self.store.put(&format!("{prefix}{hash}"), stored)?;
        Ok(hash)
    }

    /// Returns the stored bytes of an object, if they match its name.
    pub(super) fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        verified(path, self.store.get(path))
    }

    /// Does what [`Self::read`] does for each path, in their order. It reads some objects ahead.
    pub(super) fn read_each(
        &self,
        paths: impl IntoIterator<Item = String>,
    ) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        let mut paths = paths.into_iter();
        let read_batch = move || {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while batch.len() < REQUESTS_AT_ONCE
                && bytes < BATCH_BYTES
                && let Some(path) = paths.next()
            {
                bytes += length_in(&path).unwrap_or(0);
                batch.push(path);
            }
            let answers = (!batch.is_empty()).then(|| self.store.get_each(&batch))?;
            Some(batch.into_iter().zip(answers).map(|(path, answer)| verified(&path, answer)))
        };
        std::iter::from_fn(read_batch).flatten()
    }

    /// Leaves the bytes as they are if there are no recipients.
    pub(crate) fn encrypt(&self, plain: Vec<u8>) -> io::Result<Vec<u8>> {
        if self.recipients.is_empty() {
            return Ok(plain);
        }
        let recipients: Vec<_> =
            self.recipients.iter().map(|key| parse_recipient(key)).collect::<io::Result<_>>()?;
        let encryptor = Encryptor::with_recipients(recipients.iter().map(Box::as_ref));
        let mut out = encryptor.map_err(io::Error::other)?.wrap_output(Vec::new())?;
        out.write_all(&plain)?;
        out.finish()
    }

    /// Fails with [`io::ErrorKind::PermissionDenied`] if no identity fits.
    fn decrypt(&self, stored: Vec<u8>) -> io::Result<Vec<u8>> {
        if !stored.starts_with(START_OF_ENCRYPTED) {
            return Ok(stored);
        }
        let decryptor = Decryptor::new_buffered(stored.as_slice()).map_err(io::Error::other)?;
        let reader = decryptor.decrypt(self.identities.iter().map(|identity| &**identity as _));
        let mut plain = Vec::new();
        reader.map_err(|_| io::ErrorKind::PermissionDenied)?.read_to_end(&mut plain)?;
        Ok(plain)
    }
}

/// Checks the answer of the store to a request for an object.
fn verified(path: &str, answer: io::Result<Vec<u8>>) -> io::Result<Vec<u8>> {
    let stored = answer.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => missing(path),
        _ => io::Error::other(format!("{path}: {error}")),
    })?;
    if path.ends_with(&hash_of(&stored)) { Ok(stored) } else { Err(damaged(path)) }
}

/// Returns the length that an object has according to its name.
pub(super) fn length_in(path: &str) -> Option<u64> {
    path.rsplit('-').next()?.parse().ok()
}

/// The hash ends with the length, so that a listing shows whether an object was cut short.
fn hash_of(stored: &[u8]) -> String {
    format!("{}-{}", hex::encode(Sha256::digest(stored)), stored.len())
}

pub(super) fn compress(plain: &[u8]) -> io::Result<Vec<u8>> {
    zstd::bulk::compress(plain, COMPRESSION_LEVEL)
}

pub(super) fn decompress(compressed: &[u8]) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    zstd::Decoder::with_buffer(compressed)?.take(OBJECT_BYTES_MAX).read_to_end(&mut plain)?;
    Ok(plain)
}
