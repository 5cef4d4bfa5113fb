//! `dynamokv-storage`: one engine keeps the objects, the hints, and the node's place in the cluster.

use std::sync::Arc;

use dynamokv_gossip::{ClusterFacts, StageMark};
use dynamokv_handoff::repair::Trees;
use dynamokv_rpc::{decode_facts, encode_facts};
use dynamokv_storage::{Batch, Engine, ObjectStore, StoreOptions};

use crate::{Result, random};

const FACTS: &str = "facts";
const MARK: &str = "mark";
const REMOVALS: &str = "removals";

/// Opens the store, which tells `trees` of each write.
pub(crate) fn open(engine: Arc<dyn Engine>, trees: Trees) -> Result<Arc<ObjectStore>> {
    // The id belongs to the data. So an emptied disk is a new node, which neither answers for the
    // lost keys nor gives a new write the version of an old one.
    let id = ObjectStore::owner(engine.as_ref())?.unwrap_or_else(random);
    let store = ObjectStore::open_observed(engine, StoreOptions::new(id, random()), trees)?;

    // With this, a forwarded write can be repeated at a second owner and still be one value.
    store.begin_marks()?;
    Ok(store)
}

/// What a node has told the others, and so must not forget.
#[derive(PartialEq)]
pub(crate) struct Saved {
    /// The members, and the open change of them.
    pub(crate) facts: ClusterFacts,
    /// The last stage of a change that this node has entered.
    pub(crate) mark: Option<StageMark>,
    /// The requests to remove dead nodes, as gossip spells them.
    pub(crate) removals: String,
}

impl Saved {
    /// Returns `None` if the node knows no cluster yet.
    pub(crate) fn load(store: &ObjectStore) -> Result<Option<Self>> {
        let Some(facts) = store.meta_get(FACTS)? else {
            return Ok(None);
        };

        let facts = decode_facts(&facts)?;
        let mark = match store.meta_get(MARK)? {
            Some(text) => Some(str::from_utf8(&text)?.parse()?),
            None => None,
        };
        let removals = store.meta_get(REMOVALS)?.unwrap_or_default();
        let removals = str::from_utf8(&removals)?.to_owned();
        Ok(Some(Self {
            facts,
            mark,
            removals,
        }))
    }

    /// Writes all fields or none, and completes when they are on disk.
    pub(crate) async fn save(&self, store: &ObjectStore) -> Result<()> {
        let mut batch = Batch::new();
        ObjectStore::stage_meta(&mut batch, FACTS, encode_facts(&self.facts));
        if let Some(mark) = self.mark {
            ObjectStore::stage_meta(&mut batch, MARK, mark.to_string());
        }
        save_removals(store, batch, &self.removals).await
    }
}

/// Writes the requests for removals together with `batch`, and completes when both are on disk.
pub(crate) async fn save_removals(
    store: &ObjectStore,
    mut batch: Batch,
    removals: &str,
) -> Result<()> {
    ObjectStore::stage_meta(&mut batch, REMOVALS, removals);
    let written = store.write(batch)?;
    Ok(store.wait_fsync(written).await?)
}
