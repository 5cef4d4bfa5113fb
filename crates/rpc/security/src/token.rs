//! Access tokens: secrets by which clients identify themselves without a certificate. A client has
//! the `Token`, and the nodes keep only a `TokenRecord` with its hash.
//!
//! The text is `dkv_` and, in base64, the id of the cluster, the id of the token, 24 random bytes
//! and a checksum.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use subtle::ConstantTimeEq;

use crate::files::without_marks;
use crate::{Error, Identity, Result};

/// A token as a client has it. Its text is secret; `Debug` does not show it.
///
/// It contains the id of its cluster and a checksum, so that a node can say what is wrong with it.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    text: String,
    cluster: u64,
    id: u64,
}

impl Token {
    /// The beginning of each token. Scanners for leaked secrets can look for it.
    pub const PREFIX: &str = "dkv_";
    /// Creates a token from the randomness of the operating system.
    ///
    /// # Errors
    /// [`Error::Token`] if there is none.
    pub fn create(cluster: u64) -> Result<Self> {
        Self::beginning_with(&cluster.to_be_bytes())
    }

    /// As [`create`](Self::create), with an id that no other token of the cluster has.
    ///
    /// # Errors
    /// As those of [`create`](Self::create).
    pub fn create_with_id(cluster: u64, id: u64) -> Result<Self> {
        Self::beginning_with([cluster, id].map(u64::to_be_bytes).as_flattened())
    }

    /// Creates a token whose payload begins with these bytes, and is random after them.
    fn beginning_with(public: &[u8]) -> Result<Self> {
        let mut payload = [0; PAYLOAD_BYTES];
        let (header, secret) = payload.split_at_mut(public.len());
        header.copy_from_slice(public);

        let random = SystemRandom::new().fill(secret);
        random.map_err(|_| Error::Token("the operating system has no random numbers"))?;
        let checksum = checksum(&payload);
        let text = format!(
            "{}{}",
            Self::PREFIX,
            BASE64.encode([&payload[..], &checksum].concat())
        );
        text.parse()
    }

    /// Returns the token `text`, or reads it from the file with that path.
    ///
    /// # Errors
    /// [`Error::Token`] if it is not whole, or the file cannot be read.
    pub fn load(text: &str) -> Result<Self> {
        if text.starts_with(Self::PREFIX) {
            return text.trim().parse();
        }
        // The text may be a part of a token, so no error shows it.
        match std::fs::read_to_string(text) {
            Ok(token) => without_marks(token.as_bytes()).trim().parse(),
            Err(_) => Err(Error::Token(NO_FILE)),
        }
    }

    /// The secret text.
    pub fn secret(&self) -> &str {
        &self.text
    }

    /// The cluster that it belongs to.
    pub fn cluster(&self) -> u64 {
        self.cluster
    }

    /// The id, which is not secret.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the hash, from which the token cannot be found.
    pub fn hash(&self) -> TokenHash {
        let mut hash = [0; 32];
        hash.copy_from_slice(digest(&SHA256, self.text.as_bytes()).as_ref());
        TokenHash(hash)
    }
}

impl FromStr for Token {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let bytes = text
            .strip_prefix(Self::PREFIX)
            .and_then(|text| BASE64.decode(text).ok())
            .ok_or(Error::Token(INCOMPLETE))?;
        let whole = bytes
            .split_at_checked(PAYLOAD_BYTES)
            .filter(|(payload, sum)| *sum == checksum(payload));
        let (payload, _) = whole.ok_or(Error::Token(INCOMPLETE))?;
        let number = |at: usize| {
            let mut number = [0; 8];
            number.copy_from_slice(&payload[at..at + 8]);
            u64::from_be_bytes(number)
        };
        Ok(Self {
            cluster: number(0),
            id: number(8),
            text: text.to_owned(),
        })
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({:016x})", self.id)
    }
}

/// The first bytes of a hash.
fn checksum(payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut sum = [0; CHECKSUM_BYTES];
    sum.copy_from_slice(&digest(&SHA256, payload).as_ref()[..CHECKSUM_BYTES]);
    sum
}

/// The hash of a token. It is compared in constant time.
#[derive(Clone, Copy)]
pub struct TokenHash([u8; 32]);

impl PartialEq for TokenHash {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl Eq for TokenHash {}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash")
    }
}

/// What the nodes of a cluster know about a token. The text form has one line.
///
/// Of two records with one id, the revoked one counts, so all nodes come to the same record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRecord {
    /// The id of the token.
    pub id: u64,
    /// Who it identifies.
    pub identity: Identity,
    /// The end of its validity, in seconds since the Unix epoch.
    pub expires_s: u64,
    /// The hash; `None` once the token is revoked.
    pub hash: Option<TokenHash>,
}

impl fmt::Display for TokenRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hash = self
            .hash
            .map_or_else(|| REVOKED.to_owned(), |hash| BASE64.encode(hash.0));
        write!(
            f,
            "{:016x} {} {hash} {}",
            self.id, self.expires_s, self.identity
        )
    }
}

impl FromStr for TokenRecord {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut parts = text.splitn(4, ' ');
        let mut part = || parts.next().ok_or(Error::Token(MALFORMED));
        let id = u64::from_str_radix(part()?, 16).map_err(|_| Error::Token(MALFORMED))?;
        let expires_s = part()?.parse().map_err(|_| Error::Token(MALFORMED))?;
        let hash = match part()? {
            REVOKED => None,
            text => {
                let bytes = BASE64.decode(text).map_err(|_| Error::Token(MALFORMED))?;
                let hash = bytes.try_into().map_err(|_| Error::Token(MALFORMED))?;
                Some(TokenHash(hash))
            }
        };
        Ok(Self {
            id,
            identity: part()?.parse()?,
            expires_s,
            hash,
        })
    }
}

const REVOKED: &str = "revoked";
const INCOMPLETE: &str = "the token is incomplete, or has other characters";
const NO_FILE: &str = "the file with the token cannot be read; a token itself begins with `dkv_`";
const MALFORMED: &str = "the record of a token is malformed";
/// The cluster, the id, and 24 secret bytes.
const PAYLOAD_BYTES: usize = 8 + 8 + 24;
const CHECKSUM_BYTES: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_was_cut_or_changed_is_noticed() {
        let token = Token::create(7).unwrap();
        let text = token.secret();
        assert_eq!(text.parse::<Token>().unwrap(), token);
        assert_eq!(token.cluster(), 7);
        for end in 0..text.len() {
            assert!(text[..end].parse::<Token>().is_err(), "{end}");
        }
        let changed = text.replacen(
            &text[20..21],
            if &text[20..21] == "A" { "B" } else { "A" },
            1,
        );
        assert!(changed.parse::<Token>().is_err());
        assert!(!format!("{token:?}").contains(&text[10..]));
    }

    #[test]
    fn a_record_survives_its_text_and_does_not_contain_the_token() {
        let token = Token::create(7).unwrap();
        let mut record = TokenRecord {
            id: token.id(),
            identity: "shop write/carts".parse().unwrap(),
            expires_s: 99,
            hash: Some(token.hash()),
        };
        for _ in 0..2 {
            let text = record.to_string();
            assert_eq!(text.parse::<TokenRecord>().unwrap(), record);
            assert!(!text.contains(&token.secret()[10..]));
            record.hash = None;
        }
        for wrong in ["", "1 2", "x 2 revoked a", "1 2 AAAA a", "1 2 revoked"] {
            assert!(wrong.parse::<TokenRecord>().is_err(), "{wrong}");
        }
    }
}
