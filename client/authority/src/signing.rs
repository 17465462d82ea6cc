//! Ed25519 signatures that are bound to a purpose and a context.

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use thermocline_proto::authority::v1::{Member, Membership, Signed};

use crate::Error;
use crate::validation::Invalid;

/// A SHA-256 digest.
pub type Hash = [u8; 32];

/// The SHA-256 of `bytes`.
#[must_use]
pub fn sha256(bytes: &[u8]) -> Hash {
    let mut hash = Hash::default();
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}

/// A seed or a nonce. It must be unpredictable, so it always comes from the operating system.
///
/// # Errors
/// When the system's generator fails.
pub fn random() -> Result<[u8; 32], Error> {
    Ok(ring::rand::generate(&SystemRandom::new()).map_err(|_| Error::Random)?.expose())
}

/// Keeps a signature from being used as one of another kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// A validator admits a writer's key. The context is the cell's id.
    Grant,
    /// A writer signs a write. The context is the cell's id.
    Write,
    /// A validator reports a write's result. The context is the SHA-256 of the write's body.
    Receipt,
    /// A validator answers a read. The context is the encoded query.
    Answer,
    /// A validator opens a stream to the key in the payload. The context is the challenge.
    Handshake,
    /// A validator attests checkpoints. The context is the cell's id.
    Attestation,
    /// A validator vouches for a head. The context is the encoded request.
    Head,
    /// A validator vouches for a page of rows. The context is the encoded request.
    Page,
}

impl Purpose {
    fn message(self, context: &[u8], payload: &[u8]) -> Vec<u8> {
        let name = match self {
            Self::Grant => "grant",
            Self::Write => "write",
            Self::Receipt => "receipt",
            Self::Answer => "answer",
            Self::Handshake => "handshake",
            Self::Attestation => "attestation",
            Self::Head => "head",
            Self::Page => "page",
        };
        [b"thermocline.authority.v1.", name.as_bytes(), &[0], &sha256(context), &sha256(payload)].concat()
    }

    /// Whether the key in `signed` signed its payload for this purpose and context.
    #[must_use]
    pub fn verify(self, context: &[u8], signed: &Signed) -> bool {
        let key = UnparsedPublicKey::new(&ED25519, &signed.public_key);
        key.verify(&self.message(context, &signed.payload), &signed.signature).is_ok()
    }

    /// The member that signed. `None` if the key is not a member's or the signature is invalid.
    #[must_use]
    pub fn signer<'a>(self, context: &[u8], signed: &Signed, membership: &'a Membership) -> Option<&'a Member> {
        let member = membership.members.iter().find(|member| member.public_key == signed.public_key)?;
        self.verify(context, signed).then_some(member)
    }
}

/// A private key.
#[derive(Debug)]
pub struct Signer(Ed25519KeyPair);

impl Signer {
    /// Derives the key from a seed.
    ///
    /// # Errors
    /// When the seed does not have 32 bytes.
    pub fn from_seed(seed: &[u8]) -> Result<Self, Invalid> {
        let invalid = |_| Invalid(format!("a private key has 32 bytes, not {}", seed.len()));
        Ed25519KeyPair::from_seed_unchecked(seed).map(Self).map_err(invalid)
    }

    /// The 32 bytes of the public key.
    #[must_use]
    pub fn public_key(&self) -> Bytes {
        Bytes::copy_from_slice(self.0.public_key().as_ref())
    }

    /// Signs a payload.
    #[must_use]
    pub fn sign(&self, purpose: Purpose, context: &[u8], payload: impl Into<Bytes>) -> Signed {
        let payload = payload.into();
        let signature = Bytes::copy_from_slice(self.0.sign(&purpose.message(context, &payload)).as_ref());
        Signed { payload, public_key: self.public_key(), signature }
    }
}
