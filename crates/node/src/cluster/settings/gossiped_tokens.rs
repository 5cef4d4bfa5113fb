//! Tokens before the catalog is switched on. Each node keeps, saves and gossips the records of all of
//! them: a record never changes, except that it is revoked, so the union of what all nodes know is
//! right.

use std::collections::BTreeMap;

use dynamokv_gossip::{Gossip, GossipHandle, Versioned};
use dynamokv_security::TokenRecord;
use dynamokv_storage::{Batch, ObjectStore};

use super::Metadata;
use super::names::{Name, TOKEN};
use super::tokens::KEPT_S;
use crate::Error;
use crate::base::Base;

const SAVED: &str = "cluster/tokens";
/// Greatest number of records.
pub(super) const RECORDS_MAX: usize = 128;
/// Greatest number of gossip keys for them, those of forgotten ones too. The node needs the others.
const KEYS_MAX: usize = 224;

pub(super) type Records = BTreeMap<u64, TokenRecord>;

/// Loads the saved records, and gossips them.
pub(super) fn load(
    store: &ObjectStore,
    gossip: &GossipHandle,
    metadata: &Metadata,
) -> Result<(), Error> {
    let saved = store.meta_get(SAVED)?.unwrap_or_default();
    let unreadable = || Error::BadMemory { entry: SAVED };
    let text = std::str::from_utf8(&saved).map_err(|_| unreadable())?;
    let record = |line: &str| {
        let record: TokenRecord = line.parse().map_err(|_| unreadable())?;
        Ok((record.id, record))
    };
    apply(
        gossip,
        metadata,
        &text.lines().map(record).collect::<Result<_, Error>>()?,
    )
}

/// Returns the records that this node has.
pub(super) fn own(gossip: &Gossip) -> Records {
    records_of(gossip.local().kv.iter())
}

/// Returns the records that any node is known to have.
pub(super) fn known(gossip: &Gossip) -> Records {
    records_of(gossip.members().flat_map(|state| state.kv.iter()))
}

/// Returns whether all nodes can gossip one more record.
pub(super) fn has_room(gossip: &Gossip) -> bool {
    let mut live = gossip.members().filter(|state| gossip.is_live(state.id));
    known(gossip).len() < RECORDS_MAX
        && live.all(|state| state.kv.keys().filter(|key| key.starts_with(TOKEN)).count() < KEYS_MAX)
}

/// Applies what other nodes gossip. The settings must be locked.
pub(super) async fn follow(base: &Base, metadata: &Metadata) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    let (own, mut known) = gossip.with(|gossip| (own(gossip), known(gossip)));
    let oldest = (base.clock.machine_ms() / 1_000).saturating_sub(KEPT_S);
    known.retain(|_, record| record.expires_s >= oldest);
    if known != own {
        save(base, metadata, &known).await
    } else if base.cluster.fence().cluster != metadata.tokens.valid.cluster() {
        // This node has joined a cluster.
        apply(gossip, metadata, &own)
    } else {
        Ok(())
    }
}

/// Saves, applies and gossips the records. The settings must be locked.
pub(super) async fn save(base: &Base, metadata: &Metadata, records: &Records) -> Result<(), Error> {
    let text: Vec<String> = records.values().map(ToString::to_string).collect();
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, SAVED, text.join("\n"));
    base.store.wait_fsync(base.store.write(batch)?).await?;
    apply(base.cluster.gossip(), metadata, records)?;
    base.cluster.gossip().gossip_now();
    Ok(())
}

fn apply(gossip: &GossipHandle, metadata: &Metadata, records: &Records) -> Result<(), Error> {
    let cluster = gossip.with(|gossip| gossip.facts().map_or(0, |facts| facts.cluster_id));
    metadata
        .tokens
        .valid
        .replace(cluster, records.values().cloned());
    gossip.with(|gossip| publish(gossip, records))
}

/// Gossips these records, and no others.
pub(super) fn publish(gossip: &mut Gossip, records: &Records) -> Result<(), Error> {
    for id in own(gossip).keys().filter(|id| !records.contains_key(id)) {
        gossip.set_kv(Name::Token(*id).to_string(), "")?;
    }
    for (id, record) in records {
        gossip.set_kv(Name::Token(*id).to_string(), record.to_string())?;
    }
    Ok(())
}

fn records_of<'a>(values: impl Iterator<Item = (&'a String, &'a Versioned)>) -> Records {
    let mut records = Records::new();
    let values = values.filter(|(key, _)| key.starts_with(TOKEN));
    // An empty value was deleted.
    for record in values.filter_map(|(_, value)| value.value.parse::<TokenRecord>().ok()) {
        let known = records.entry(record.id).or_insert_with(|| record.clone());
        if record.hash.is_none() {
            known.hash = None;
        }
    }
    records
}
