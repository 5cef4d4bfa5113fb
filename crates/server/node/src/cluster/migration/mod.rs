//! Brings the data directory of an earlier release up to date. No other module asks which features
//! that release had: they are all on.
//!
//! Records need no migration, since each format only adds kinds of them. The metadata does:
//!
//! 1. Once the other members have accepted its start, the node checks their [`releases`]. It stops
//!    if it cannot run beside one of them, and otherwise raises the data format.
//! 2. Formats 1 to 4 have no catalog, but a gossiped [`record`] of settings, and gossiped
//!    [`tokens`]. The node serves by these until every member has the same record, and then makes
//!    the catalog of them.
//! 3. It turns on the [`switches`] in the catalog, which nodes of 0.1.1 still read.
//! 4. Once `format-11` is on, the members create the [`keyspaces`] that were used without that.
//!
//! A new node takes the same steps, and learns in the second one that its cluster has a catalog.
//!
//! Invariant: until the first step has ended, the earlier release can still use the directory.
//!
//! A *format* is the numbered version of a data directory. A *switch* is a cluster setting that
//! turns a feature on for good, once all members support it.

pub(crate) mod keyspaces;
mod record;
mod releases;
pub(crate) mod switches;
mod tokens;

use dynamokv_ring::NodeId;
use dynamokv_security::TokenRecord;

use crate::Error;
use crate::base::Base;
use crate::cluster::settings::Metadata;

/// The data format of a directory that has passed the first step.
const MIGRATED_FORMAT: u64 = 10;

/// Held during a step, so that an older record never overwrites a newer one.
#[derive(Default)]
pub(crate) struct Lock(tokio::sync::Mutex<()>);

/// Puts in force what a directory without a catalog has saved. Returns whether it has a record.
pub(crate) fn load(base: &Base, metadata: &Metadata) -> Result<bool, Error> {
    if is_migrated(base) {
        releases::refuse_older(base);
    }
    if metadata.catalog.exists() {
        return Ok(true);
    }

    tokens::load(base, metadata)?;
    record::load(base, metadata)
}

/// Ends the first step for a node that has created its cluster, or has checked the other members.
pub(crate) fn raise_format(base: &Base) -> Result<(), Error> {
    base.store.raise_format(MIGRATED_FORMAT)?;
    releases::refuse_older(base);
    Ok(())
}

/// Takes those of the first two steps that are due.
///
/// # Errors
/// [`Error::OlderMembers`], [`Error::OlderDisk`] if this node has data from before a keyspace was
/// dropped, or the failure of the store.
pub(crate) async fn step(base: &Base, metadata: &Metadata) -> Result<(), Error> {
    let _locked = metadata.migration.0.lock().await;

    if !is_migrated(base) {
        if !releases::are_known(base) {
            return Ok(());
        }
        releases::check(base, metadata)?;
        record::save_implied(base, metadata).await?;
        raise_format(base)?;
    }

    if !metadata.catalog.exists() {
        tokens::follow(base, metadata).await?;
        record::follow(base, metadata).await?;
    }
    Ok(())
}

/// Returns the members without which the catalog cannot be made; none if it exists.
pub(crate) fn waits_for(base: &Base, metadata: &Metadata) -> Vec<NodeId> {
    if metadata.catalog.exists() || !base.keyspaces.is_known() {
        return Vec::new();
    }
    base.cluster.gossip().with(|gossip| record::missing(gossip))
}

/// Returns the access tokens, by ascending id, as long as no catalog has them.
pub(crate) fn tokens(base: &Base, metadata: &Metadata) -> Option<Vec<TokenRecord>> {
    let own = || base.cluster.gossip().with(|gossip| tokens::own(gossip));
    (!metadata.catalog.exists()).then(|| own().into_values().collect())
}

/// Returns whether the first step has ended.
pub(crate) fn is_migrated(base: &Base) -> bool {
    base.store.format() >= MIGRATED_FORMAT
}
