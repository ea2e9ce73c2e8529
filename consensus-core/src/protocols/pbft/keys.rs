//! Keys, signatures and digests.
//!
//! All signatures are Ed25519, and every replica verifies them one by one with the same strict
//! rule. Rules for batches accept some signatures that this rule refuses, so replicas that mixed
//! them could disagree about a message.

use std::fmt;

use bytes::{Buf, Bytes};
use ed25519_dalek::{Signature as DalekSignature, Signer, SigningKey, VerifyingKey};

use crate::base::codec::{Decode, DecodeError, Encode};

/// The secret key of a replica or a client. Its debug output shows only the public key.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretKey(SigningKey);

/// The public key of a replica or a client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PublicKey(VerifyingKey);

/// The bytes of a public key, by which requests name their client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId([u8; 32]);

/// A signature.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Signature([u8; 64]);

/// The SHA-256 of something that replicas agree on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest([u8; 32]);

impl KeyId {
    /// The id of no key.
    pub(super) const NONE: Self = Self([0; 32]);
}

impl Signature {
    /// A signature that is valid for no key.
    pub(super) const NONE: Self = Self([0; 64]);
}

impl SecretKey {
    /// Returns the key with these secret bytes, which must be random.
    pub fn from_bytes(bytes: &[u8; 32]) -> Self {
        Self(SigningKey::from_bytes(bytes))
    }

    /// Returns the public key.
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key())
    }

    pub(super) fn sign(&self, bytes: &[u8]) -> Signature {
        Signature(self.0.sign(bytes).to_bytes())
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SecretKey").field(&self.public()).finish()
    }
}

impl PublicKey {
    /// Returns the key with these bytes; `None` if they are not a key that can be trusted.
    ///
    /// Two encodings of one key would be two identities, so only the canonical one is accepted.
    pub fn from_bytes(bytes: &[u8; 32]) -> Option<Self> {
        let key = VerifyingKey::from_bytes(bytes).ok()?;
        (is_reduced(bytes) && !key.is_weak()).then_some(Self(key))
    }

    /// Returns the key's bytes.
    pub fn to_bytes(&self) -> [u8; 32] {
        self.0.to_bytes()
    }

    /// Returns the id by which requests name this key.
    pub fn id(&self) -> KeyId {
        KeyId(self.to_bytes())
    }

    /// Returns whether the holder of this key has signed `bytes`.
    pub(super) fn has_signed(&self, bytes: &[u8], signature: &Signature) -> bool {
        self.0.verify_strict(bytes, &DalekSignature::from_bytes(&signature.0)).is_ok()
    }
}

/// Returns whether the coordinate in a key's encoding is less than the field's prime, 2^255 - 19.
fn is_reduced(bytes: &[u8; 32]) -> bool {
    let [first, middle @ .., last] = bytes;
    *first < 0xed || last & 0x7f != 0x7f || middle.iter().any(|byte| *byte != 0xff)
}

impl Digest {
    /// Returns the digest of `parts`, one after the other. `purpose` keeps digests of different
    /// things apart.
    pub fn of(purpose: &str, parts: &[&[u8]]) -> Self {
        Self(crate::base::hash::sha256(purpose, parts))
    }

    /// Returns the bytes.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

fn write_hex(bytes: &[u8], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    bytes.iter().take(6).try_for_each(|byte| write!(f, "{byte:02x}"))
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(&self.to_bytes(), f)
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(&self.0, f)
    }
}

impl fmt::Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(&self.0, f)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(&self.0, f)
    }
}

fn take_array<const LENGTH: usize>(input: &mut Bytes) -> Result<[u8; LENGTH], DecodeError> {
    let mut bytes = [0; LENGTH];
    input.try_copy_to_slice(&mut bytes).map_err(|_| DecodeError::Truncated)?;
    Ok(bytes)
}

macro_rules! encode_arrays {
    ($($name:ident),+) => {$(
        impl Encode for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.0);
            }
        }

        impl Decode for $name {
            fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
                take_array(input).map(Self)
            }
        }
    )+};
}

encode_arrays!(KeyId, Signature, Digest);

impl Encode for PublicKey {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_bytes());
    }
}

impl Decode for PublicKey {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Self::from_bytes(&take_array(input)?).ok_or(DecodeError::Invalid("public key"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a key has only one encoding, and keys for which anyone can sign are refused.
    #[test]
    fn only_canonical_strong_keys_are_accepted() {
        let key = SecretKey::from_bytes(&[7; 32]).public();
        assert_eq!(PublicKey::from_bytes(&key.to_bytes()), Some(key));
        let mut identity = [0; 32];
        identity[0] = 1;
        assert_eq!(PublicKey::from_bytes(&identity), None);
        // The same point as the identity, with its coordinate plus the prime.
        let mut unreduced = [0xff; 32];
        unreduced[0] = 0xee;
        unreduced[31] = 0x7f;
        assert!(!is_reduced(&unreduced));
        assert_eq!(PublicKey::from_bytes(&unreduced), None);
    }

    // Goal: a secret key never appears in a log.
    #[test]
    fn secret_keys_are_not_shown() {
        let shown = format!("{:?}", SecretKey::from_bytes(&[7; 32]));
        assert!(!shown.contains("0707") && !shown.contains("7, 7"), "{shown}");
    }

    // Goal: what is split differently, or has another purpose, has another digest.
    #[test]
    fn digests_keep_their_parts_apart() {
        let digests = [
            Digest::of("a", &[b"bc", b"d"]),
            Digest::of("a", &[b"b", b"cd"]),
            Digest::of("a", &[b"bcd"]),
            Digest::of("ab", &[b"c", b"d"]),
        ];
        for (at, digest) in digests.iter().enumerate() {
            assert!(!digests[at + 1..].contains(digest));
        }
    }
}
