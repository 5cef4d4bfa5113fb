//! The model of authorization. An *identity* is a name with *grants*, and comes from a certificate
//! or a token. A grant is a *role*, which may be limited to a keyspace and a prefix of keys.

use std::fmt;
use std::str::FromStr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use crate::{Error, Result};

/// What an identity may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Role {
    /// Read keys.
    Read,
    /// Read, write and delete keys.
    Write,
    /// Change the cluster: members, settings, tokens and snapshots. Its tokens can read and write
    /// all keys.
    Operate,
    /// Forward requests, and name the callers that sent them.
    Gateway,
    /// Be a node. This includes all other roles, because a node has all data.
    Node,
    /// Run the cluster without reaching its data: what [`Operate`](Self::Operate) may do, except
    /// granting access, and dropping or clearing a keyspace.
    Maintain,
}

impl Role {
    /// All roles.
    pub const EVERY: &'static [Self] = &[
        Self::Read,
        Self::Write,
        Self::Maintain,
        Self::Operate,
        Self::Gateway,
        Self::Node,
    ];

    /// Returns the name in certificates, tokens and settings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Operate => "operate",
            Self::Gateway => "gateway",
            Self::Node => "node",
            Self::Maintain => "maintain",
        }
    }

    /// Returns whether this role includes the other one.
    pub fn includes(self, other: Self) -> bool {
        self == other
            || matches!(
                (self, other),
                (Self::Node, _) | (Self::Write, Self::Read) | (Self::Operate, Self::Maintain)
            )
    }
}

impl FromStr for Role {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let known = Self::EVERY.iter().copied().find(|role| role.name() == text);
        known.ok_or_else(|| {
            Error::text(
                text,
                "unknown role; the roles are `read`, `write`, `maintain`, `operate`, `gateway` \
                 and `node`",
            )
        })
    }
}

/// A role, for all keys or some. The text form is `ROLE`, `ROLE/KEYSPACE` or
/// `ROLE/KEYSPACE/PREFIX`, with the prefix of keys in percent encoding.
///
/// ```
/// # use dynamokv_security::{Grant, Role};
/// let grant: Grant = "write/carts/eu-".parse()?;
/// assert!(grant.allows_key(Role::Read, "carts", b"eu-7"));
/// assert!(!grant.allows_key(Role::Read, "carts", b"us-7"));
/// # Ok::<(), dynamokv_security::Error>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Grant {
    role: Role,
    keyspace: Option<String>,
    prefix: Vec<u8>,
}

impl Grant {
    /// Creates a grant. Only `read` and `write` can be limited to a keyspace, and only with a
    /// keyspace to a prefix of keys.
    ///
    /// # Errors
    /// [`Error::Text`] for a limit that the role cannot have.
    pub fn new(role: Role, keyspace: Option<&str>, prefix: &[u8]) -> Result<Self> {
        let name = keyspace.unwrap_or_default();
        if keyspace.is_none() && !prefix.is_empty() {
            return Err(Error::text(
                &String::from_utf8_lossy(prefix),
                "a prefix of keys needs a keyspace",
            ));
        }
        if keyspace.is_some() && !matches!(role, Role::Read | Role::Write) {
            return Err(Error::text(
                name,
                "only `read` and `write` can be limited to a keyspace",
            ));
        }
        if keyspace.is_some() && !is_keyspace(name) {
            return Err(Error::text(
                name,
                "a keyspace has 1 to 64 characters of a-z, 0-9, `_` and `-`",
            ));
        }
        Ok(Self {
            role,
            keyspace: keyspace.map(str::to_owned),
            prefix: prefix.to_owned(),
        })
    }

    /// Returns whether it includes the role, for all keys or some.
    pub fn allows(&self, role: Role) -> bool {
        self.role.includes(role)
    }

    /// Returns whether it includes the role for a key, or for all keys with the prefix `key`.
    pub fn allows_key(&self, role: Role, keyspace: &str, key: &[u8]) -> bool {
        let within = self.keyspace.as_ref().is_none_or(|own| own == keyspace);
        self.allows(role) && within && key.starts_with(&self.prefix)
    }
}

fn is_keyspace(name: &str) -> bool {
    let plain =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"_-".contains(&byte);
    (1..=64).contains(&name.len()) && name.bytes().all(plain)
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.role.name())?;
        if let Some(keyspace) = &self.keyspace {
            write!(f, "/{keyspace}")?;
        }
        if !self.prefix.is_empty() {
            write!(f, "/{}", percent_encode(&self.prefix, ENCODED))?;
        }
        Ok(())
    }
}

impl FromStr for Grant {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut parts = text.splitn(3, '/');
        let role = parts.next().unwrap_or_default().parse()?;
        let keyspace = parts.next();
        let prefix: Vec<u8> = percent_decode_str(parts.next().unwrap_or_default()).collect();
        Self::new(role, keyspace, &prefix)
    }
}

/// A caller with a name and roles, taken from a certificate or a token. The text form is the name
/// and the grants, separated by spaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    name: String,
    grants: Vec<Grant>,
}

impl Identity {
    /// Creates an identity.
    ///
    /// # Errors
    /// [`Error::Text`] if the name is not 1 to 253 letters, digits, `.`, `_`, `-` and `*`.
    pub fn new(name: &str, grants: Vec<Grant>) -> Result<Self> {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-*".contains(&byte);
        if !(1..=NAME_MAX).contains(&name.len()) || !name.bytes().all(plain) {
            return Err(Error::text(
                name,
                "a name has 1 to 253 letters, digits, `.`, `_`, `-` and `*`",
            ));
        }
        Ok(Self {
            name: name.to_owned(),
            grants,
        })
    }

    /// Returns the identity that the URIs of a certificate state, each `dynamokv://NAME/GRANT`.
    pub(crate) fn of_uris<'a>(uris: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mut identity: Option<Self> = None;
        for uri in uris {
            let Some((name, grant)) = uri.strip_prefix(SCHEME).and_then(|uri| uri.split_once('/'))
            else {
                continue;
            };
            let Ok(grant) = grant.parse() else { continue };
            match &mut identity {
                // One certificate has one name.
                Some(identity) if identity.name == name => identity.grants.push(grant),
                Some(_) => {}
                None => identity = Self::new(name, vec![grant]).ok(),
            }
        }
        identity
    }

    /// Returns the identity with its roles `read` and `write` only.
    pub(crate) fn for_keys(mut self) -> Self {
        let is_for_keys = |grant: &Grant| matches!(grant.role, Role::Read | Role::Write);
        self.grants.retain(is_for_keys);
        self
    }

    /// Returns the URIs that state this identity in a certificate.
    pub fn uris(&self) -> impl Iterator<Item = String> {
        let grants = self.grants.iter();
        grants.map(|grant| format!("{SCHEME}{}/{grant}", self.name))
    }

    /// The name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// What it may do.
    pub fn grants(&self) -> &[Grant] {
        &self.grants
    }

    /// Returns whether it has the role, for all keys or some.
    pub fn has(&self, role: Role) -> bool {
        self.grants.iter().any(|grant| grant.allows(role))
    }

    /// Returns whether it has the role for all keys.
    pub fn has_for_all(&self, role: Role) -> bool {
        let of_all = |grant: &Grant| grant.allows(role) && grant.keyspace.is_none();
        self.grants.iter().any(of_all)
    }

    /// Returns whether it has the role for all or some keys of a keyspace.
    pub(crate) fn has_in(&self, role: Role, keyspace: &str) -> bool {
        let mut grants = self.grants.iter();
        // Each grant is asked about its own prefix, so only the role and the keyspace decide.
        grants.any(|grant| grant.allows_key(role, keyspace, &grant.prefix))
    }

    /// Returns whether it has the role for a key, or for all keys with the prefix `key`.
    pub fn has_for_key(&self, role: Role, keyspace: &str, key: &[u8]) -> bool {
        let mut grants = self.grants.iter();
        grants.any(|grant| grant.allows_key(role, keyspace, key))
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.grants
            .iter()
            .try_for_each(|grant| write!(f, " {grant}"))
    }
}

impl FromStr for Identity {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut parts = text.split(' ');
        let name = parts.next().unwrap_or_default();
        let grants: Result<_> = parts.map(str::parse).collect();
        Self::new(name, grants?)
    }
}

const SCHEME: &str = "dynamokv://";
/// As long as a DNS name, which can name an identity.
const NAME_MAX: usize = 253;
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
