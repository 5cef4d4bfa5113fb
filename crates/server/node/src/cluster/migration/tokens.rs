//! Keeps the access tokens of a cluster that has no catalog yet, and moves them into the catalog.
//! The data formats 1 to 4 gossip the *record* of each token under a key of its own.
//!
//! Invariant: a record changes only once, when its token is revoked. So the union of the records of
//! all nodes, in which a revocation wins, is the same in whatever order they arrive.

use std::collections::BTreeMap;

use dynamokv_gossip::{Gossip, NodeState};
use dynamokv_security::TokenRecord;
use dynamokv_storage::{Batch, ObjectStore};

use crate::Error;
use crate::base::Base;
use crate::cluster::catalog::CatalogRecord;
use crate::cluster::settings::Metadata;
use crate::cluster::settings::names::{Name, TOKEN};
use crate::cluster::settings::tokens::record_of;

const SAVED: &str = "cluster/tokens";

/// The records of tokens, by id.
type Records = BTreeMap<u64, TokenRecord>;

/// Loads and applies the saved records.
pub(super) fn load(base: &Base, metadata: &Metadata) -> Result<(), Error> {
    let saved = base.store.meta_get(SAVED)?.unwrap_or_default();
    let unreadable = || Error::BadMemory { entry: SAVED };
    let text = std::str::from_utf8(&saved).map_err(|_| unreadable())?;

    let mut records = Records::new();
    for line in text.lines() {
        let record: TokenRecord = line.parse().map_err(|_| unreadable())?;
        records.insert(record.id, record);
    }
    apply(base, metadata, &records)
}

/// Takes over the records that other nodes gossip.
pub(super) async fn follow(base: &Base, metadata: &Metadata) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    let known = gossip.with(|gossip| union(gossip.members()));
    if known == gossip.with(|gossip| own(gossip)) {
        return Ok(());
    }

    let lines: Vec<String> = known.values().map(ToString::to_string).collect();
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, SAVED, lines.join("\n"));
    base.store.wait_fsync(base.store.write(batch)?).await?;
    apply(base, metadata, &known)
}

/// Returns the records that this node has.
pub(super) fn own(gossip: &Gossip) -> Records {
    union([gossip.local()].into_iter())
}

/// Returns the entries of the catalog for the records that any node is known to have.
pub(super) fn entries(base: &Base) -> Vec<CatalogRecord> {
    let known = base.cluster.gossip().with(|gossip| union(gossip.members()));
    known.values().map(record_of).collect()
}

/// Takes this node's records out of gossip, since the catalog has them.
pub(super) fn withdraw(base: &Base) -> Result<(), Error> {
    base.cluster.gossip().with(|gossip| {
        for id in own(gossip).into_keys() {
            gossip.set_kv(Name::Token(id).to_string(), "")?;
        }
        Ok(())
    })
}

/// Puts durable records in force, and gossips them.
fn apply(base: &Base, metadata: &Metadata, records: &Records) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    let cluster = gossip.with(|gossip| {
        gossip
            .ring_state()
            .map_or(0, |ring_state| ring_state.cluster_id)
    });
    let valid = &metadata.tokens.valid;
    valid.replace(cluster, records.values().cloned());

    gossip.with(|gossip| {
        for (id, record) in records {
            gossip.set_kv(Name::Token(*id).to_string(), record.to_string())?;
        }
        Ok(())
    })
}

fn union<'a>(nodes: impl Iterator<Item = &'a NodeState>) -> Records {
    let values = nodes.flat_map(|state| state.kv.iter());
    let values = values.filter(|(key, _)| key.starts_with(TOKEN));

    // The key of a withdrawn token has an empty value, which does not parse.
    let mut records = Records::new();
    for record in values.filter_map(|(_, value)| value.value.parse::<TokenRecord>().ok()) {
        let known = records.entry(record.id).or_insert_with(|| record.clone());
        // A record without a hash is a revocation.
        if record.hash.is_none() {
            known.hash = None;
        }
    }
    records
}
