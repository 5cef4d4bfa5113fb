//! The table by which a node checks access tokens, and the list of *denied* certificates, which the
//! cluster has revoked by their serial numbers. Requests read both without a lock, and open streams
//! are woken when their token ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use dynamokv_api::Failure;
use tokio::sync::watch;

use crate::refusals::{not_current, unknown};
use crate::{Error, Identity, Result, Token, TokenRecord};

/// The tokens that identify callers, and the certificates that do not. Checking a token costs a
/// hash and a lookup, without a lock.
#[derive(Debug)]
pub struct Tokens {
    cluster: AtomicU64,
    /// A change copies one shard, and wakes only the streams of its tokens.
    shards: Box<[Shard]>,
    denied: ArcSwap<BTreeSet<String>>,
    /// Spares requests the lookup in most clusters.
    denies_any: AtomicBool,
    /// Signals each change of `denied`.
    pub(crate) denials: watch::Sender<()>,
    is_current: AtomicBool,
}

type Records = BTreeMap<u64, Arc<TokenRecord>>;

#[derive(Debug, Default)]
struct Shard {
    records: ArcSwap<Records>,
    changes: watch::Sender<()>,
}

impl Default for Tokens {
    fn default() -> Self {
        Self {
            cluster: AtomicU64::new(0),
            shards: (0..SHARDS).map(|_| Shard::default()).collect(),
            denied: ArcSwap::default(),
            denies_any: AtomicBool::new(false),
            denials: watch::Sender::default(),
            is_current: AtomicBool::new(true),
        }
    }
}

impl Tokens {
    /// The cluster whose tokens these are; 0 if none was set.
    pub fn cluster(&self) -> u64 {
        self.cluster.load(Ordering::Acquire)
    }

    /// Replaces all records.
    pub fn replace(&self, cluster: u64, records: impl IntoIterator<Item = TokenRecord>) {
        let mut parts = vec![Records::new(); SHARDS];
        for record in records {
            parts[shard_of(record.id)].insert(record.id, Arc::new(record));
        }
        self.cluster.store(cluster, Ordering::Release);
        for (shard, records) in self.shards.iter().zip(parts) {
            shard.records.store(Arc::new(records));
            shard.changes.send_replace(());
        }
    }

    /// Inserts or replaces the records with these ids, or removes them for `None`. One change
    /// copies a 128th of the pointers to all records.
    pub fn apply(
        &self,
        cluster: u64,
        changes: impl IntoIterator<Item = (u64, Option<TokenRecord>)>,
    ) {
        let mut parts: BTreeMap<usize, Vec<_>> = BTreeMap::new();
        for (id, record) in changes {
            let part = parts.entry(shard_of(id)).or_default();
            part.push((id, record.map(Arc::new)));
        }
        self.cluster.store(cluster, Ordering::Release);
        for (at, part) in parts {
            let shard = &self.shards[at];
            shard.records.rcu(|records| {
                let mut records = Records::clone(records);
                for (id, record) in &part {
                    match record {
                        Some(record) => records.insert(*id, Arc::clone(record)),
                        None => records.remove(id),
                    };
                }
                records
            });
            shard.changes.send_replace(());
        }
    }

    /// Replaces the serial numbers of the denied certificates, each as [`serial_number`] returns
    /// it.
    pub fn deny(&self, serials: impl IntoIterator<Item = String>) {
        let serials: BTreeSet<String> = serials.into_iter().collect();
        self.denials.send_if_modified(|()| {
            let differs = **self.denied.load() != serials;
            self.denies_any
                .store(!serials.is_empty(), Ordering::Release);
            self.denied.store(Arc::new(serials));
            differs
        });
    }

    /// Returns whether a serial number, as [`serial_number`] returns it, is denied.
    pub(crate) fn denies(&self, serial: &str) -> bool {
        self.denies_any.load(Ordering::Acquire) && self.denied.load().contains(serial)
    }

    /// States whether the records are up to date, as they are by default. After a start they may
    /// lack a revocation. Until they are, each token is refused with the advice to retry later.
    pub fn set_current(&self, is_current: bool) {
        self.is_current.store(is_current, Ordering::Release);
    }

    /// Returns the identity of a token.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(&self, text: &str) -> Result<Identity, String> {
        self.identify(text).map_err(|failure| failure.message)
    }

    pub(crate) fn identify(&self, text: &str) -> Result<Identity, Failure> {
        let malformed = |error: Error| unknown(error.to_string());
        let token: Token = text.parse().map_err(malformed)?;
        if !self.is_current.load(Ordering::Acquire) {
            return Err(not_current());
        }
        let records = self.shards[shard_of(token.id())].records.load();
        // A token of another cluster is looked up too, since a restore may have brought its record.
        let record = records.get(&token.id());
        let record = record.ok_or_else(|| match token.cluster() == self.cluster() {
            true => unknown("the token is unknown"),
            false => unknown("the token belongs to another cluster"),
        })?;
        match record.hash {
            None => Err(unknown("the token was revoked")),
            Some(hash) if hash != token.hash() => Err(unknown("the token is unknown")),
            Some(_) if remaining(record).is_zero() => Err(unknown("the token has expired")),
            Some(_) => Ok(record.identity.clone()),
        }
    }

    /// Returns the name of a token's client, also if the token has expired or was revoked.
    pub(crate) fn name(&self, text: &str) -> Option<String> {
        let token: Token = text.parse().ok()?;
        let records = self.shards[shard_of(token.id())].records.load();
        let record = records.get(&token.id())?;
        let matches = record.hash.is_none_or(|hash| hash == token.hash());
        matches.then(|| record.identity.name().to_owned())
    }

    /// Completes when a token that was valid is not valid any more.
    pub async fn ended(self: Arc<Self>, text: String) {
        let Ok(token) = text.parse::<Token>() else {
            return;
        };
        let shard = &self.shards[shard_of(token.id())];
        let hash = Some(token.hash());
        let mut changes = shard.changes.subscribe();
        loop {
            let record = shard.records.load().get(&token.id()).cloned();
            let record = record.filter(|record| record.hash == hash);
            let left = record.as_deref().map(remaining).unwrap_or_default();
            if left.is_zero() {
                return;
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep(left) => {}
            }
        }
    }
}

/// Returns the serial number of a certificate in lower-case hexadecimal digits without leading
/// zeros. `text` may have either case, colons, and `serial=` or `0x` in front.
///
/// ```
/// # use dynamokv_security::serial_number;
/// assert_eq!(serial_number("serial=0A1B")?, "a1b");
/// assert_eq!(serial_number("00:0a:1b")?, "a1b");
/// assert!(serial_number("shop").is_err());
/// # Ok::<(), dynamokv_security::Error>(())
/// ```
///
/// # Errors
/// [`Error::Text`] if it is not such a number.
pub fn serial_number(text: &str) -> Result<String> {
    let lower = text.trim().to_ascii_lowercase();
    let digits = lower.strip_prefix("serial=").unwrap_or(&lower);
    let digits = digits.strip_prefix("0x").unwrap_or(digits).replace(':', "");
    let number = digits.trim_start_matches('0');
    let is_hex = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_hex || number.len() > SERIAL_DIGITS_MAX {
        let rule = "a serial number has 1 to 64 hexadecimal digits, as `certs list` prints it";
        return Err(Error::text(text, rule));
    }
    Ok(if number.is_empty() { "0" } else { number }.to_owned())
}

/// Ids are random, so the shards have about the same size.
fn shard_of(id: u64) -> usize {
    usize::from(id.to_le_bytes()[0]) % SHARDS
}

fn remaining(record: &TokenRecord) -> Duration {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Duration::from_secs(record.expires_s).saturating_sub(now)
}

const SHARDS: usize = 128;
/// RFC 5280 allows 40; some authorities exceed that.
const SERIAL_DIGITS_MAX: usize = 64;
