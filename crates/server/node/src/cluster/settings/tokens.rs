//! Keeps this node's tables of the access tokens in step with the catalog, and turns a token into
//! its catalog entry.
//!
//! Tokens need no vote. Each has a random id, so creations do not conflict, and a revocation has a
//! higher *rank*, by which it wins over any other version of the entry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dynamokv_security::{TokenRecord, Tokens};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::names::Name;
use crate::base::Base;
use crate::cluster::catalog::{CatalogRecord, Entry};
use crate::local::admin_error::AdminError;

/// Greatest number of valid tokens.
pub(crate) const TOKENS_MAX: usize = 100_000;
/// Seconds for which the record of an expired token is kept, since clocks differ.
const KEPT_S: u64 = 24 * 3_600;

#[derive(Debug, Default)]
pub(crate) struct ClusterTokens {
    /// What requests are checked against.
    pub(crate) valid: Arc<Tokens>,
    /// The tokens of the catalog, by id.
    by_id: Mutex<BTreeMap<u64, Validity>>,
    /// Counts the changes of `by_id`.
    version: AtomicU64,
    ids_drawn: AtomicU64,
}

#[derive(Debug)]
struct Validity {
    name_hash: u64,
    /// The end of the validity; 0 if the token is revoked.
    end_s: u64,
}

impl Validity {
    fn of(token: &TokenRecord) -> Self {
        Self {
            name_hash: xxh3_64(token.identity.name().as_bytes()),
            end_s: token.hash.map_or(0, |_| token.expires_s),
        }
    }
}

impl ClusterTokens {
    /// Draws the id of a new token from the node's seed. Ids order the entries on the disk, so
    /// those of the operating system would make a simulation differ from run to run.
    pub(super) fn draw_id(&self, base: &Base) -> u64 {
        let number = self.ids_drawn.fetch_add(1, Ordering::Relaxed);
        let seed = base.store.options().random_seed;
        let parts = [seed, base.me.0, base.clock.machine_ms(), number];
        xxh3_64(parts.map(u64::to_le_bytes).as_flattened())
    }

    /// Applies changed catalog entries, each as the id of a token and its record. `None` removes
    /// it.
    pub(super) fn apply(&self, cluster: u64, values: Vec<(u64, Option<String>)>) {
        let mut by_id = self.by_id.lock();
        self.version
            .fetch_add(values.len() as u64, Ordering::Relaxed);

        let records = values.into_iter().map(|(id, value)| {
            let record = value.and_then(|text| text.parse::<TokenRecord>().ok());
            match &record {
                Some(record) => by_id.insert(id, Validity::of(record)),
                None => by_id.remove(&id),
            };
            (id, record)
        });
        self.valid.apply(cluster, records);
    }

    /// Returns whether at least so many tokens are valid. O(1) while fewer are known.
    pub(crate) fn are_at_least(&self, count: usize, now_s: u64) -> bool {
        let by_id = self.by_id.lock();
        by_id.len() >= count && by_id.values().filter(|it| it.end_s > now_s).count() >= count
    }

    /// A number that changes with the tokens.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Relaxed)
    }

    /// Returns by id the end of each token that is not revoked, and that no other token of its name
    /// outlasts. O(tokens log tokens).
    pub(crate) fn without_successor(&self) -> BTreeMap<u64, u64> {
        let mut latest = BTreeMap::new();
        for (id, validity) in self.by_id.lock().iter().filter(|(_, it)| it.end_s > 0) {
            let known = latest.entry(validity.name_hash).or_default();
            *known = (validity.end_s, *id).max(*known);
        }
        latest
            .into_values()
            .map(|(end_s, id)| (id, end_s))
            .collect()
    }

    /// Returns ascending ids, from `first` on.
    pub(super) fn ids(&self, first: u64, limit: usize) -> Vec<u64> {
        let by_id = self.by_id.lock();
        by_id
            .range(first..)
            .map(|(id, _)| *id)
            .take(limit)
            .collect()
    }
}

/// Returns a token as the catalog has it.
pub(crate) fn record_of(token: &TokenRecord) -> CatalogRecord {
    let entry = Entry {
        // A revoked token has no hash, and so gets rank 1.
        rank: token.hash.is_none().into(),
        value: Some(token.to_string()),
        kept_until_s: Some(token.expires_s.saturating_add(KEPT_S)),
        ..Entry::default()
    };
    CatalogRecord::of(Name::Token(token.id).to_string(), entry)
}

/// Returns the error of a command for a token that does not exist.
pub(super) fn unknown(id: u64) -> AdminError {
    AdminError::InvalidArgument(format!("id: there is no token {id:016x}"))
}

#[cfg(test)]
mod tests {
    use dynamokv_security::Token;

    use super::*;

    #[test]
    fn revoked_and_expired_tokens_take_no_room() {
        let tokens = ClusterTokens::default();
        let hash = Token::create(1).unwrap().hash();
        let values = [(1, 50, Some(hash)), (2, 50, None), (3, 9, Some(hash))].map(
            |(id, expires_s, hash)| {
                let identity = "shop read".parse().unwrap();
                (
                    id,
                    record_of(&TokenRecord {
                        id,
                        identity,
                        expires_s,
                        hash,
                    })
                    .entry
                    .value,
                )
            },
        );
        tokens.apply(1, values.into());
        assert!(tokens.are_at_least(2, 8) && !tokens.are_at_least(3, 8));
        assert!(tokens.are_at_least(1, 9) && !tokens.are_at_least(2, 9));
    }
}
