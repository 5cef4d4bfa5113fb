//! Lets a cluster use TLS with one shared secret in place of all certificate files.
//!
//! Each holder derives the same key of an authority from the secret, and issues its own certificate
//! in memory. So the secret is as powerful as the file `ca.key`.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use p256::pkcs8::EncodePrivateKey;
use parking_lot::Mutex;
use rcgen::{Issuer, KeyPair, PKCS_ECDSA_P256_SHA256};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SystemRandom, generate};

use crate::authority::{authority_params, dated, holder_params};
use crate::chain::Purpose;
use crate::credentials::{Contents, Source};
use crate::files::without_marks;
use crate::{Credentials, Error, Files, Identity, Lifetime, Result};

/// The lengths of 32 bytes in base64, and in hexadecimal digits.
const CHARACTERS_MIN: usize = 43;
const DIGITS_MIN: usize = 64;

/// A certificate is replaced at this age. It is valid for as long before its issue, and twice as
/// long after it, so that no wrong clock of another machine refuses it.
const RENEW_AFTER: Duration = Duration::from_secs(180 * 24 * 3_600);

const TOO_SHORT: &str = "a secret is missing, or too short to be 32 random bytes; use that of the \
    cluster, or make one for a new cluster with `dynamokv secret create`";
const MALFORMED: &str = "a secret may have only letters, digits and `+/-_`, and `=` at its end; remove \
    quotes, names and comments";
const UNRELATED: &str = "the file has none of the secrets in use, which would cut this process off; \
    give each secret a line of its own, or restart to use only the new ones";
const NO_KEY: &str = "no key can be made from a secret; make another with `dynamokv secret create`";

/// The secret of a cluster, as text. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(
    feature = "settings",
    derive(schemars::JsonSchema, serde::Deserialize, serde::Serialize),
    serde(transparent)
)]
pub struct Secret(String);

impl Secret {
    /// Creates a secret from the randomness of the operating system.
    ///
    /// # Errors
    /// [`Error::Secret`] if there is none.
    pub fn create() -> Result<Self> {
        let random = generate::<[u8; 32]>(&SystemRandom::new());
        let bytes = random.map_err(|_| Error::Secret("the operating system has no random numbers"));
        let digits = bytes?.expose().map(|byte| format!("{byte:02x}"));
        Ok(Self(digits.concat()))
    }

    /// The secret text.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Derives the key of the authority. Changing these labels would split every cluster.
    fn key(&self) -> Result<KeyPair> {
        let mut bytes = [0; 32];
        let extracted = Salt::new(HKDF_SHA256, b"DynamoKV").extract(self.0.as_bytes());
        let expanded = extracted.expand(&[b"certificate authority"], HKDF_SHA256);
        expanded
            .and_then(|key| key.fill(&mut bytes))
            .map_err(no_key)?;

        // P-256, since browsers refuse certificates that Ed25519 has signed.
        let key = p256::SecretKey::from_slice(&bytes).map_err(no_key)?;
        KeyPair::try_from(key.to_pkcs8_der().map_err(no_key)?.as_bytes()).map_err(no_key)
    }
}

fn no_key<E>(_: E) -> Error {
    Error::Secret(NO_KEY)
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// The secrets of a program. The first one signs its certificate, and all are trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)]
pub enum Secrets {
    /// These ones.
    Given(Vec<Secret>),
    /// Those in a file, one on each line. It is read again while the program runs.
    File(PathBuf),
}

impl Secrets {
    /// Returns the certificates of the authorities in PEM format, which clients must trust.
    ///
    /// # Errors
    /// The file cannot be read, or a secret is malformed or too short.
    pub fn authorities(&self) -> Result<String> {
        authorities(&self.read()?)
    }

    /// Returns credentials whose certificate renews itself. Other programs check `hosts`: the names
    /// and addresses of a server.
    ///
    /// # Errors
    /// As for [`authorities`](Self::authorities), or [`Error::Text`] for an invalid host.
    pub fn credentials(self, identity: Identity, hosts: Vec<String>) -> Result<Credentials> {
        let holder = Holder {
            secrets: self,
            identity,
            hosts,
            issued: Mutex::default(),
        };

        // No file is read, but errors need a name.
        let name = || Some(PathBuf::from("secret"));
        let files = Files::with_certificate("secret", name(), name());
        Credentials::from_source(Box::new(holder), files, Purpose::default())
    }

    /// Returns at least one secret. A given text may list several, as a variable does.
    pub(crate) fn read(&self) -> Result<Vec<Secret>> {
        let text = match self {
            Self::Given(secrets) => Vec::from_iter(secrets.iter().map(Secret::expose)).join(","),
            Self::File(path) => read_file(path)?,
        };
        let words = text.split(|it: char| it == ',' || it.is_whitespace());
        let words = Vec::from_iter(words.filter(|word| !word.is_empty()));

        // Text around a secret would otherwise pass for another secret.
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+/-_".contains(&byte);
        let is_plain = |word: &&str| word.trim_end_matches('=').bytes().all(is_allowed);
        if !words.iter().all(is_plain) {
            return Err(Error::Secret(MALFORMED));
        }

        let is_short = |word: &&str| match word.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            true => word.len() < DIGITS_MIN,
            false => word.len() < CHARACTERS_MIN,
        };
        if words.is_empty() || words.iter().any(is_short) {
            return Err(Error::Secret(TOO_SHORT));
        }
        Ok(words.iter().map(|word| Secret(word.to_string())).collect())
    }
}

fn read_file(path: &Path) -> Result<String> {
    let bytes = std::fs::read(path).map_err(|reason| {
        // The secret itself may have been given in place of its file.
        let text = path.to_string_lossy();
        let is_secret = text.len() >= CHARACTERS_MIN && !text.contains('.') && !path.has_root();
        let shown = if is_secret { "its file" } else { &text };
        Error::file(Path::new(shown), &reason)
    })?;
    Ok(without_marks(&bytes))
}

fn authorities(secrets: &[Secret]) -> Result<String> {
    let certificate = |secret: &Secret| {
        let signed = authority_params().self_signed(&secret.key()?);
        Ok(signed.map_err(no_key)?.pem())
    };
    secrets.iter().map(certificate).collect()
}

/// A program that issues its own certificates.
struct Holder {
    secrets: Secrets,
    identity: Identity,
    hosts: Vec<String>,
    issued: Mutex<Option<Issue>>,
}

/// The present certificate, and what it was made from.
struct Issue {
    secrets: Vec<Secret>,
    at: SystemTime,
    contents: Contents,
}

impl Holder {
    fn issue(&self, secrets: &[Secret], now: SystemTime) -> Result<Contents> {
        let signer = secrets.first().ok_or(Error::Secret(TOO_SHORT))?;
        let issuer = Issuer::new(authority_params(), signer.key()?);
        let lifetime = Lifetime {
            now: now.checked_sub(RENEW_AFTER).unwrap_or(now),
            valid_for: 3 * RENEW_AFTER,
        };

        let params = dated(holder_params(&self.identity, &self.hosts)?, lifetime);
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(no_key)?;
        let certificate = params.signed_by(&key, &issuer).map_err(no_key)?;
        Ok(Contents {
            authority: authorities(secrets)?,
            own: Some((certificate.pem(), key.serialize_pem())),
        })
    }
}

impl Source for Holder {
    fn read(&self, now: SystemTime) -> Result<Contents> {
        let secrets = self.secrets.read()?;
        let mut issued = self.issued.lock();

        // A rotation keeps at least one secret in use. Without any, this process would be cut off.
        let is_unrelated = |issue: &Issue| !issue.secrets.iter().any(|it| secrets.contains(it));
        if issued.as_ref().is_some_and(is_unrelated) {
            return Err(Error::Secret(UNRELATED));
        }

        // A clock that has gone back may have been far ahead at the issue.
        let is_young = |at| now.duration_since(at).is_ok_and(|age| age < RENEW_AFTER);
        if let Some(present) = &*issued
            && present.secrets == secrets
            && is_young(present.at)
        {
            return Ok(present.contents.clone());
        }

        let issue = Issue {
            contents: self.issue(&secrets, now)?,
            secrets,
            at: now,
        };
        Ok(issued.insert(issue).contents.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(texts: &[&str]) -> Secrets {
        Secrets::Given(texts.iter().map(|it| it.to_string().into()).collect())
    }

    #[test]
    fn the_derived_key_never_changes() {
        let key = Secret("0123456789abcdef".repeat(4)).key().unwrap();
        let public = key.public_key_raw()[..9]
            .iter()
            .map(|it| format!("{it:02x}"));
        assert_eq!(public.collect::<String>(), "04359838ae0ebda495");
    }

    #[test]
    fn what_cannot_be_32_random_bytes_is_refused_and_not_shown() {
        let base64 = "x".repeat(43);
        let digits = "a".repeat(64);
        assert_eq!(
            given(&[&format!("{base64}, {digits}\r\n")])
                .read()
                .unwrap()
                .len(),
            2
        );

        for short in [&base64[1..], &digits[1..], ""] {
            assert_eq!(given(&[short]).read(), Err(Error::Secret(TOO_SHORT)));
        }
        assert!(given(&[&digits, "short"]).read().is_err());

        let mistaken = Secrets::File(digits.clone().into()).read().unwrap_err();
        assert!(!format!("{mistaken} {:?}", given(&[&digits])).contains(&digits));
    }

    #[test]
    fn text_around_a_secret_is_refused() {
        let secret = "a".repeat(64);
        for text in [
            format!("\"{secret}\""),
            format!("NAME={secret}"),
            format!("# new\n{secret}"),
        ] {
            assert_eq!(given(&[&text]).read(), Err(Error::Secret(MALFORMED)));
        }
        assert!(given(&[&format!("{}+/=", "x".repeat(41))]).read().is_ok());
    }

    #[test]
    fn a_file_that_keeps_no_secret_in_use_is_not_taken() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let holder = Holder {
            secrets: Secrets::File(file.path().to_owned()),
            identity: "n1 node".parse().unwrap(),
            hosts: Vec::new(),
            issued: Mutex::default(),
        };
        let with = |text: &str| {
            std::fs::write(&file, text).unwrap();
            holder.read(SystemTime::now()).map(drop)
        };

        let [old, new] = ["a", "b"].map(|digit| digit.repeat(64));
        assert_eq!(with(&old), Ok(()));
        assert_eq!(with(&format!("{old}{new}")), Err(Error::Secret(UNRELATED)));
        assert_eq!(with(&format!("{old}\n{new}")), Ok(()));
        assert_eq!(with(&new), Ok(()));
    }

    #[test]
    fn a_certificate_is_renewed_when_it_is_old_or_from_the_future() {
        let holder = Holder {
            secrets: Secrets::Given(vec![Secret::create().unwrap()]),
            identity: "n1 node".parse().unwrap(),
            hosts: Vec::new(),
            issued: Mutex::default(),
        };
        let began = SystemTime::now();
        let after = |time| holder.read(began + time).unwrap().own;

        let first = after(Duration::ZERO);
        assert_eq!(after(RENEW_AFTER / 2), first);
        let second = after(RENEW_AFTER);
        assert_ne!(second, first);
        assert_ne!(after(Duration::ZERO), second);
    }
}
