//! Slow, salted password hashes: PBKDF2-HMAC-SHA256. Unlike Argon2 it needs no memory, of which a node may have none to spare.

use std::num::NonZeroU32;
use std::{fmt, io};

use base64::prelude::{BASE64_STANDARD, Engine};
use ring::rand::{SecureRandom, SystemRandom};
use ring::{hmac, pbkdf2};
use serde::{Deserialize, Serialize};

use crate::Login;

/// The length of a salt.
pub const SALT_BYTES: usize = 16;
const DIGEST_BYTES: usize = 32;
const SCHEME: &str = "pbkdf2-sha256";
const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(600_000 - 1);

/// The hash of a password, written as `pbkdf2-sha256$ITERATIONS$SALT$DIGEST` with the last two in base64.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PasswordHash {
    iterations: NonZeroU32,
    salt: [u8; SALT_BYTES],
    digest: [u8; DIGEST_BYTES],
}

/// The password in the content of a file or Secret: without a byte order mark, and without a final line ending.
#[must_use]
pub fn password_in(content: &[u8]) -> &[u8] {
    let content = content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(content);
    content.strip_suffix(b"\r\n").or_else(|| content.strip_suffix(b"\n")).unwrap_or(content)
}

/// A salt from the operating system.
pub fn random_salt() -> io::Result<[u8; SALT_BYTES]> {
    let mut salt = [0; SALT_BYTES];
    SystemRandom::new().fill(&mut salt).map_err(|_| io::Error::other("the system provides no random numbers"))?;
    Ok(salt)
}

impl PasswordHash {
    /// Matches no password, and takes as long to verify as any other hash. It hides that a user does not exist.
    pub const DECOY: Self = Self { iterations: ITERATIONS, salt: [0; SALT_BYTES], digest: [0; DIGEST_BYTES] };

    /// Hashes a password. It takes about 0.1 s of CPU time.
    #[must_use]
    pub fn new(password: &[u8], salt: [u8; SALT_BYTES]) -> Self {
        let mut digest = [0; DIGEST_BYTES];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, &salt, password, &mut digest);
        Self { iterations: ITERATIONS, salt, digest }
    }

    /// Compares in constant time, and is as slow as [`new`](Self::new). A match returns a memo for later comparisons.
    #[must_use]
    pub fn verify(&self, password: &[u8]) -> Option<PasswordMemo> {
        pbkdf2::verify(pbkdf2::PBKDF2_HMAC_SHA256, self.iterations, &self.salt, password, &self.digest).ok()?;
        Some(PasswordMemo(hmac::sign(&self.memo_key(), password)))
    }

    /// Whether `memo` shows that this password matches. It is fast, and compares in constant time.
    #[must_use]
    pub fn recalls(&self, memo: &PasswordMemo, password: &[u8]) -> bool {
        hmac::verify(&self.memo_key(), password, memo.0.as_ref()).is_ok()
    }

    /// Identifies an attempt to log in against this hash, without keeping its password. It is fast.
    #[doc(hidden)]
    #[must_use]
    pub fn fingerprint(&self, login: &Login) -> Vec<u8> {
        let message = [&login.user.len().to_be_bytes()[..], login.user.as_bytes(), login.password.as_slice()].concat();
        hmac::sign(&self.memo_key(), &message).as_ref().to_vec()
    }

    fn memo_key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.digest)
    }

    fn parse(text: &str) -> Option<Self> {
        let [SCHEME, iterations, salt, digest] = text.split('$').collect::<Vec<_>>()[..] else { return None };
        Some(Self {
            iterations: iterations.parse().ok()?,
            salt: BASE64_STANDARD.decode(salt).ok()?.try_into().ok()?,
            digest: BASE64_STANDARD.decode(digest).ok()?.try_into().ok()?,
        })
    }
}

/// A fast hash of a verified password. It cannot be printed or stored.
#[derive(Clone)]
pub struct PasswordMemo(hmac::Tag);

impl TryFrom<String> for PasswordHash {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("expected pbkdf2-sha256$ITERATIONS$SALT$DIGEST, with 16 and 32 bytes in base64")
    }
}

impl From<PasswordHash> for String {
    fn from(PasswordHash { iterations, salt, digest }: PasswordHash) -> Self {
        format!("{SCHEME}${iterations}${}${}", BASE64_STANDARD.encode(salt), BASE64_STANDARD.encode(digest))
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PasswordHash(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_hash_matches_only_its_password() {
        let text = String::from(PasswordHash::new(b"secret", [7; SALT_BYTES]));
        assert!(text.starts_with("pbkdf2-sha256$600000$"), "{text}");
        let hash = PasswordHash::try_from(text).unwrap();
        assert!(hash.verify(b"Secret").is_none());
        let memo = hash.verify(b"secret").unwrap();
        assert!(hash.recalls(&memo, b"secret") && !hash.recalls(&memo, b"other"));
        assert!(!PasswordHash::DECOY.recalls(&memo, b"secret"), "a memo does not outlive a password change");
    }

    #[test]
    fn a_malformed_hash_is_refused() {
        let valid = String::from(PasswordHash::DECOY);
        for text in ["", "secret", &valid.replace("600000", "0"), &valid.replace("256", "1"), &valid[..60]] {
            assert!(PasswordHash::try_from(text.to_owned()).is_err(), "{text}");
        }
    }
}
