//! Reads the keyspace, the key and other byte strings from the path and the query of a URL, and
//! percent-encodes keys for responses. Keys may be any bytes, which axum's extractors do not allow.

use std::time::Duration;

use axum::http::Uri;
use bytes::Bytes;
use dynamokv_api::{Operation, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use crate::problem::Problem;

/// The key that a path names: any bytes, percent-encoded.
#[derive(Debug, PartialEq)]
pub(crate) struct KeyPath {
    pub(crate) keyspace: String,
    pub(crate) key: Bytes,
    pub(crate) sort: Option<Bytes>,
}

impl KeyPath {
    /// Parses `/v1/keyspaces/{keyspace}/keys/{key}`, in which slashes need no encoding, or
    /// `.../keys/?key={key}`.
    pub(crate) fn of(uri: &Uri) -> Result<Self, Problem> {
        let path = uri.path().splitn(6, '/').nth(5).unwrap_or_default();
        let path = decoded(path);
        let query = query_bytes(uri, KEY_PARAMETER);
        let key = match (path.is_empty(), query.is_empty()) {
            (false, true) => path,
            (true, false) => query,
            (false, false) => {
                return Err(Problem::bad_request(
                    "key: given both in the path and in the query",
                ));
            }
            (true, true) => return Err(Problem::bad_request(NO_KEY)),
        };
        Ok(Self {
            keyspace: keyspace(uri)?,
            key,
            sort: None,
        })
    }

    /// As [`of`](Self::of), but with the query parameter `sort` it is an item of the key.
    pub(crate) fn of_object(uri: &Uri) -> Result<Self, Problem> {
        let sort = query_value(uri, "sort");
        Self::of(uri).map(|path| Self { sort, ..path })
    }

    /// Returns the request for an operation on this key.
    pub(crate) fn request(
        self,
        operation: impl Into<Operation>,
        quorum: Option<u32>,
        timeout_ms: Option<u32>,
    ) -> Request {
        let mut request = Request::new(self.keyspace, self.key, operation);
        request.sort = self.sort;
        request.quorum = quorum;
        request.timeout = timeout_ms.map(|ms| Duration::from_millis(ms.into()));
        request
    }
}

/// Parses the keyspace of `/v1/keyspaces/{keyspace}/...`.
pub(crate) fn keyspace(uri: &Uri) -> Result<String, Problem> {
    let name = uri.path().split('/').nth(3).unwrap_or_default();
    let name = percent_decode_str(name).decode_utf8();
    let name = name.map_err(|_| Problem::bad_request("keyspace: not UTF-8"))?;
    // In gRPC, an empty name means the default keyspace; in a path it is an error.
    if name.is_empty() {
        return Err(Problem::bad_request("keyspace: empty"));
    }
    Ok(name.into_owned())
}

/// Returns the first value of a query parameter as bytes; empty if it is missing.
pub(crate) fn query_bytes(uri: &Uri, name: &str) -> Bytes {
    query_value(uri, name).unwrap_or_default()
}

pub(crate) fn query_value(uri: &Uri, name: &str) -> Option<Bytes> {
    query_values(uri, name).next()
}

/// Returns each value of a query parameter that may be repeated.
pub(crate) fn query_values(uri: &Uri, name: &str) -> impl Iterator<Item = Bytes> {
    let found = query_pairs(uri).filter(move |(of, _)| form_decoded(of) == name.as_bytes());
    found.map(|(_, value)| form_decoded(value))
}

/// Refuses a query parameter that is not `known`.
pub(crate) fn check_parameters(uri: &Uri, known: &[&str]) -> Result<(), Problem> {
    let is_known = |name: Bytes| known.iter().any(|known| name == known.as_bytes());

    match query_pairs(uri).find(|(name, _)| !is_known(form_decoded(name))) {
        Some((name, _)) => Err(Problem::bad_request(format!(
            "{name}: unknown parameter, expected one of `{}`",
            known.join("`, `")
        ))),
        None => Ok(()),
    }
}

fn query_pairs(uri: &Uri) -> impl Iterator<Item = (&str, &str)> {
    let pairs = uri.query().unwrap_or_default().split('&');
    let pairs = pairs.filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

fn form_decoded(text: &str) -> Bytes {
    decoded(&text.replace('+', " "))
}

fn decoded(text: &str) -> Bytes {
    percent_decode_str(text).collect::<Vec<u8>>().into()
}

/// Returns a key in the form that follows `/keys/`.
pub(crate) fn encoded(key: &[u8]) -> String {
    let encoded = percent_encoded(key);
    match key {
        // Clients and proxies treat these as steps in a path and remove them, in any encoding.
        b"." | b".." => format!("?{KEY_PARAMETER}={encoded}"),
        _ => encoded,
    }
}

pub(crate) fn percent_encoded(bytes: &[u8]) -> String {
    percent_encode(bytes, RESERVED).to_string()
}

/// Returns a key as plain text; `None` if it is not UTF-8.
pub(crate) fn as_text(key: &[u8]) -> Option<String> {
    str::from_utf8(key).ok().map(str::to_owned)
}

/// The query parameter for keys that a path cannot express.
const KEY_PARAMETER: &str = "key";

/// Also the path that remains when a client removes the key `.`.
const NO_KEY: &str =
    "key: missing; write the key `.` as `keys/?key=.`, and use `keys` to list keys";

/// All characters except those that RFC 3986 calls unreserved.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_key_may_be_any_bytes(keyspace in "[a-z0-9_-]{1,64}", key in prop::collection::vec(any::<u8>(), 1..200)) {
            let encoded = encoded(&key);
            for encoded in [encoded.replace("%2F", "/"), encoded] {
                let uri: Uri = format!("/v1/keyspaces/{keyspace}/keys/{encoded}?r=1").parse().unwrap();
                let key = key.clone().into();
                prop_assert_eq!(KeyPath::of(&uri), Ok(KeyPath { keyspace: keyspace.clone(), key, sort: None }));
            }
        }

        /// Steps in a path as the URL standard defines them.
        #[test]
        fn listed_keys_are_never_steps_in_a_path(key in "[./%2eE]{1,6}") {
            let encoded = encoded(key.as_bytes());
            let segment = encoded.split('?').next().unwrap().to_lowercase().replace("%2e", ".");
            prop_assert!(segment != "." && segment != ".." && !segment.contains('/'), "{}", encoded);
            let uri: Uri = format!("/v1/keyspaces/default/keys/{encoded}").parse().unwrap();
            prop_assert_eq!(KeyPath::of(&uri).unwrap().key, key);
        }

        #[test]
        fn a_parameter_may_be_any_bytes(value in prop::collection::vec(any::<u8>(), 0..200)) {
            for encoded in [encoded(&value), encoded(&value).replace("%20", "+")] {
                let uri: Uri = format!("/?limit=1&%70refix={encoded}&prefix=x").parse().unwrap();
                prop_assert_eq!(query_bytes(&uri, "prefix"), value.clone());
            }
        }
    }

    #[test]
    fn paths_without_keyspace_or_with_two_keys_are_refused() {
        for path in [
            "/v1/keyspaces/%ff/keys/a",
            "/v1/keyspaces//keys/a",
            "/v1/keyspaces/a",
            "/v1/keyspaces/a/keys/",
            "/v1/keyspaces/a/keys/b?key=c",
        ] {
            assert!(KeyPath::of(&path.parse().unwrap()).is_err(), "{path}");
        }
    }
}
