//! Estimates the numbers of keys that the Redis command `INFO` shows, from the first page of a
//! listing.
//!
//! A listing is ordered by the hashes of the keys, which are spread evenly. So a page that covers a
//! tenth of the hashes has about a tenth of the keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::{Error, Membership, Options};
use dynamokv_redis::keyspace_query::Size;
use dynamokv_storage::{Keyspace, ObjectKey, lives_until};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::keys;
use crate::objects::Listing;
use crate::requests::data_path::DataPath;

const LISTED_KEYS_MAX: usize = 1_000;
/// Greatest number of keys whose ttl is sampled. Each is read with its whole value.
const TTLS_MAX: usize = 100;
/// A size is kept so many times as long as its count has taken. Libraries ask at each connection.
const KEPT_FACTOR: u32 = 10;

/// A size, and until when it is used. The lock is held during a count.
type Cached = tokio::sync::Mutex<Option<(Size, Instant)>>;

/// The last sizes, by the names of keyspaces that were created.
#[derive(Default)]
pub(super) struct Sizes(Mutex<BTreeMap<String, Arc<Cached>>>);

impl Sizes {
    /// Returns the size of a keyspace. Concurrent callers wait for one count.
    pub(super) async fn of(&self, core: &DataPath, name: &str) -> Result<Size, Error> {
        let cached = Arc::clone(self.0.lock().entry(name.to_owned()).or_default());
        let mut cached = cached.lock().await;
        let began = Instant::now();
        if let Some((size, _)) = cached.filter(|(_, until)| began < *until) {
            return Ok(size);
        }

        let keyspace = core.keyspaces.present(&Keyspace::new(name)?);
        let size = Box::pin(count(core, keyspace)).await?;

        *cached = Some((size, began + began.elapsed() * KEPT_FACTOR));
        Ok(size)
    }
}

async fn count(core: &DataPath, keyspace: Keyspace) -> Result<Size, Error> {
    let settings = core.keyspaces.get(&keyspace);
    let mut options = Options::default();
    options.timeout = Some(core.timeout(&options) / 4);
    let listing = Listing {
        keyspace,
        prefix: Bytes::new(),
        partition_keys: false,
        with_types: false,
        after: None,
        is_from_token: false,
        limit: Some(LISTED_KEYS_MAX),
        options,
    };
    let page = keys::entries(core, &settings, &listing).await?;
    // A page without a cursor has covered all tokens, so its count is exact.
    let last_token = page
        .next
        .as_ref()
        .map_or(u64::MAX, |end| end.token().0.max(1));
    let keys = (page.keys.len() as f64 * u64::MAX as f64 / last_token as f64).round() as u64;

    // A listing has no ttls, so some keys that this node stores stand for all.
    let ends = page
        .keys
        .iter()
        .filter(|key| key.sort().is_none())
        .filter_map(|key| own_end_ms(core, &settings, key));
    let ends: Vec<u64> = core
        .blocking
        .run(async { ends.take(TTLS_MAX).collect() })
        .await;
    let now_ms = core.clock.now_ms();
    let ttls = ends.iter().filter(|end_ms| **end_ms < u64::MAX);
    let ttls: Vec<u64> = ttls.map(|end_ms| end_ms.saturating_sub(now_ms)).collect();

    Ok(Size {
        keys,
        expiring: keys.saturating_mul(ttls.len() as u64) / ends.len().max(1) as u64,
        mean_ttl_ms: ttls.iter().map(|ttl| ttl / ttls.len() as u64).sum(),
    })
}

/// Returns when this node's copy of a key ends, `u64::MAX` for never; `None` if it has none.
fn own_end_ms(core: &DataPath, settings: &KeyspaceSettings, key: &ObjectKey) -> Option<u64> {
    if !settings.linearizable {
        return core.store.get(key).ok()?.as_ref().map(lives_until);
    }

    let partition = core.cluster.view().current.partition_of(key.token());
    let register = core.registers.acceptor.read(partition, key).ok()?.register;
    register
        .value()
        .map(|_| register.expires_ms.unwrap_or(u64::MAX))
}
