//! Lists one page of the keys of a keyspace.

use std::time::Duration;

use dynamokv_proto::failure_of;
use dynamokv_security::Role;
use dynamokv_storage::{Keyspace, ObjectKey};
use tokio::time::Instant;

use super::{KvHandler, cursor, or_default, refused};
use crate::server::authorize::check_key;
use crate::status::invalid;
use crate::{KeysRequest, KvService, pb};

impl<S: KvService> KvHandler<S> {
    /// Returns at most `limit` and about 1,000 keys. A page has fewer keys if few have the prefix.
    pub(crate) async fn page(
        &self,
        asked: pb::ListKeysRequest,
    ) -> Result<pb::ListKeysResponse, pb::Failure> {
        let keyspace = Keyspace::new(or_default(&asked.keyspace)).map_err(refused)?;
        check_key(Role::Read, keyspace.as_str(), &asked.prefix)?;
        if asked.limit == Some(0) {
            return Err(invalid(
                "limit: 0, but must be at least 1; leave it unset to list all keys",
            ));
        }
        let limit = asked.limit.map_or(usize::MAX, |limit| limit as usize);
        let scan_limit = if asked.prefix.is_empty() {
            limit.min(PAGE_KEYS)
        } else {
            PAGE_KEYS
        };
        // Without a limit, a page is sent as soon as it has a key.
        let enough = asked.limit.map_or(1, |_| limit.min(PAGE_KEYS));
        let start = cursor::decode(&asked.cursor, &keyspace).map_err(invalid)?;
        let began = Instant::now();
        let mut found: Vec<ObjectKey> = Vec::new();
        let (mut after, mut scans) = (start.clone(), 0);
        let next = loop {
            let request = KeysRequest {
                keyspace: keyspace.clone(),
                after,
                limit: scan_limit,
            };
            let page = self.service.list_keys(request).await;
            let page = page.map_err(|error| failure_of(&error))?;
            let keys = page.keys.into_iter();
            found.extend(keys.filter(|key| key.key().starts_with(&asked.prefix)));
            // Keys beyond the limit are left for the next page.
            if found.len() > limit {
                found.truncate(limit);
                break found.last().cloned();
            }
            let Some(end) = page.next else { break None };
            scans += 1;
            if (found.len() >= enough || scans >= SCANS_MAX || began.elapsed() >= SCAN_TIME_MAX)
                && let Some(next) =
                    cursor::resume_after(&keyspace, start.as_ref(), found.last(), &end)
            {
                break Some(next);
            }
            after = Some(end);
        };
        Ok(pb::ListKeysResponse {
            keys: found.into_iter().map(|key| key.key().clone()).collect(),
            cursor: next.as_ref().map(ObjectKey::encode).unwrap_or_default(),
        })
    }
}

const PAGE_KEYS: usize = 1_000;
/// Limits the scans for one page, so that it is sent in time even if few keys have the prefix.
const SCANS_MAX: usize = 10;
/// A page is sent after this time even if it has few keys or none, before its client gives up.
const SCAN_TIME_MAX: Duration = Duration::from_millis(250);
