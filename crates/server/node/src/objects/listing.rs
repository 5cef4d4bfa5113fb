//! Lists one page of the keys of a keyspace. Keys come in the order of their *tokens*, the hashes
//! that place them on the ring. One *scan* may find few or none, so a page can take several.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::Method;
use dynamokv_coordinator::{Error, Options};
use dynamokv_ring::Token;
use dynamokv_storage::{Keyspace, ObjectKey};
use tokio::time::Instant;

use crate::objects::{KeyPage, KeysRequest, cursor};

/// A request for a page of keys.
#[derive(Debug)]
pub struct Listing {
    /// The keyspace.
    pub keyspace: Keyspace,
    /// Only keys that start with these bytes.
    pub prefix: Bytes,
    /// Whether only the keys that have items are listed.
    pub partition_keys: bool,
    /// Whether the response has the types of the keys.
    pub with_types: bool,
    /// Where the last page ended.
    pub after: Option<ObjectKey>,
    /// Whether the caller has chosen that place by a token, as each `SCAN` of Redis does.
    pub is_from_token: bool,
    /// The greatest number of keys.
    pub limit: Option<usize>,
    /// R and the longest wait.
    pub options: Options,
}

impl Listing {
    /// Returns at most `limit` and about 1,000 keys, from as many calls of `scan` as that takes. A
    /// page has fewer keys if few have the prefix. It has none only at the end, after half of the
    /// timeout, or after a few scans from a token.
    ///
    /// # Errors
    /// Those of `scan`.
    pub async fn page<F>(&self, scan: impl Fn(KeysRequest) -> F) -> Result<KeyPage, Error>
    where
        F: Future<Output = Result<KeyPage, Error>>,
    {
        let keyspace = &self.keyspace;
        let start = &self.after;
        let first = start.as_ref().map_or(Token::MIN, ObjectKey::token);
        let limit = self.limit.unwrap_or(usize::MAX);
        let mut scan_limit = limit.min(PAGE_KEYS);
        // Without a limit, a page is sent as soon as it has a key.
        let enough = self.limit.map_or(1, |limit| limit.min(PAGE_KEYS));
        let began = Instant::now();
        let time_max = self.options.timeout.unwrap_or(Method::TIMEOUT_MAX) / 2;
        let mut found: Vec<ObjectKey> = Vec::new();
        let mut after = start.clone();
        let mut scans = 0;
        let next = loop {
            let request = KeysRequest {
                keyspace: keyspace.clone(),
                prefix: self.prefix.clone(),
                after,
                limit: scan_limit,
            };
            let page = scan(request).await?;
            found.extend(page.keys);
            // Keys beyond the limit are left for the next page.
            if found.len() > limit {
                found.truncate(limit);
                break found.last().cloned();
            }
            let Some(end) = page.next else { break None };
            scans += 1;
            let is_due = scans >= SCANS_MAX || began.elapsed() >= SCAN_TIME_MAX;
            let enough = if is_due { 1 } else { enough };
            let is_over =
                began.elapsed() >= time_max || self.is_from_token && scans >= SCANS_FROM_TOKEN_MAX;
            if (found.len() >= enough || is_over)
                && let Some(next) = cursor::resume_after(keyspace, first, found.last(), &end)
            {
                break Some(next);
            }
            // At replicas that run release 0.1.1, other keys count towards the limit of a scan, so
            // a small one may find none.
            after = Some(end);
            scan_limit = PAGE_KEYS;
        };
        Ok(KeyPage { keys: found, next })
    }
}

/// Greatest number of keys that one scan asks for.
const PAGE_KEYS: usize = 1_000;
/// After so many scans, a page that began at a token is sent even if it is empty.
const SCANS_FROM_TOKEN_MAX: usize = 2;
/// After so many scans, or this time, a page is sent as soon as it has a key.
const SCANS_MAX: usize = 10;
const SCAN_TIME_MAX: Duration = Duration::from_millis(250);
