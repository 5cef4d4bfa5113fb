//! Adopts the keyspaces of earlier releases, in which any name could be used without creating it.
//!
//! 1. Once `format-11` is on, each member searches its store, creates the names that it finds, and
//!    gossips that it has done so.
//! 2. When all members have, one of them sets `redis-siblings` where Redis clients could write.
//! 3. It then turns `require-keyspaces` on, and unknown names are refused.
//!
//! Data can still turn up under an unknown name, from an old disk or from a node that has not heard
//! of the third step. The node that stores it creates its keyspace too.
//!
//! Invariant: data that was not dropped is never hidden for good because its name is unknown.
//!
//! `format-11` is the cluster setting that is switched on once no member runs 0.1.1. The *rank* of
//! a keyspace's entry in the catalog is its *incarnation*, which each drop or clear raises.
//! `planted::is` enables a deliberate bug in tests, and is false otherwise.

use std::ops::ControlFlow;
use std::time::Duration;

use dynamokv_api::databases::database_number;
use dynamokv_api::{ClusterSettings, KeyspaceSettings};
use dynamokv_coordinator::Membership;
use dynamokv_storage::{Batch, Keyspace, ObjectStore, planted, visible_values};

use crate::Error;
use crate::base::workers::{Ended, Worker};
use crate::base::{Base, own_records};
use crate::cluster::catalog::{Entry, Next, Proposer};
use crate::cluster::settings::definitions::{ADOPTED_RANK, FORMAT_11};
use crate::cluster::settings::keyspace_entry::KeyspaceEntry;
use crate::cluster::settings::names::ON;
use crate::cluster::settings::{COMMAND_WAIT, Metadata};
use crate::local::admin_error::AdminError;

/// Key in the store that spares later starts the search.
const SEARCHED: &str = "catalog/keyspaces-searched";
/// Key in gossip by which a member tells that it has taken the first step.
const KEY_SEARCHED: &str = "keyspaces-searched";
/// Longest interval between checks.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// Adopts keyspaces for as long as the node runs.
pub(crate) async fn run(base: &Base, metadata: &Metadata, worker: &Worker) -> Ended {
    let mut is_saved = base.store.meta_get(SEARCHED)?.is_some();
    let mut has_searched = is_saved;

    loop {
        let mut pause = LOOK_EVERY;
        let has_format_11 = metadata.catalog.entry(FORMAT_11).value.as_deref() == Some(ON);

        if has_format_11 && base.keyspaces.is_known() {
            if !has_searched {
                search(base).await?;
                has_searched = true;
            }

            let is_done = step(base, metadata).await.unwrap_or_else(|error| {
                worker.note(error);
                false
            });
            if !is_done {
                pause = base.config.gossip_interval();
            } else if !is_saved {
                let mut batch = Batch::new();
                ObjectStore::stage_meta(&mut batch, SEARCHED, ON);
                is_saved = base.store.write(batch).is_ok();
            }
        }

        let woken = base.keyspaces.adopt_now.notified();
        worker.rest_until(woken, pause).await;
    }
}

/// Notes the names that this node has records of. The store reports later writes itself. O(data).
async fn search(base: &Base) -> Result<(), Error> {
    if planted::is("keyspaces-not-searched") {
        return Ok(());
    }

    own_records::walk(base, |record| {
        // Deleted keys must not keep a Redis client from creating its database.
        let keyspace = record.key.keyspace();
        let is_database = database_number(keyspace.as_str()).is_some();
        if !is_database || !visible_values(&record.state).is_empty() {
            base.keyspaces.note_data(keyspace);
        }
        ControlFlow::Continue(())
    })
    .await
}

/// Takes the steps that are due after the search. Returns whether none is left.
async fn step(base: &Base, metadata: &Metadata) -> Result<bool, AdminError> {
    let unknown = base.keyspaces.unknown.lock().clone();
    for keyspace in unknown {
        if base.keyspaces.is_unknown(keyspace.as_str()) && !base.keyspaces.is_superseded(&keyspace)
        {
            create(base, metadata, &keyspace).await?;
        }
        base.keyspaces.unknown.lock().remove(&keyspace);
    }
    if base.keyspaces.table().is_adopted {
        return Ok(true);
    }

    let view = base.cluster.view();
    let rings = [Some(&view.current), view.next.as_ref()]
        .into_iter()
        .flatten();
    let mut members = rings.flat_map(|ring| ring.members());
    let finishes = base.cluster.gossip().with(|gossip| {
        // The value is short, so this cannot fail.
        let _ = gossip.set_kv(KEY_SEARCHED, ON);
        // Only one member finishes: the one that also proposes membership changes.
        gossip.is_proposer() && members.all(|member| gossip.kv(member.id, KEY_SEARCHED).is_some())
    });

    if finishes {
        finish(base, metadata).await?;
    }
    Ok(false)
}

/// Creates a keyspace, unless another command has created or dropped it.
async fn create(base: &Base, metadata: &Metadata, keyspace: &Keyspace) -> Result<(), AdminError> {
    let next = |entry: &Entry| {
        let is_due = created(entry).is_none() && entry.rank == keyspace.incarnation();
        is_due.then(|| KeyspaceEntry {
            settings: KeyspaceSettings::default().upgraded(keyspace.as_str()),
            ..KeyspaceEntry::default()
        })
    };
    change(base, metadata, keyspace, next).await
}

/// Takes the second and the third step.
async fn finish(base: &Base, metadata: &Metadata) -> Result<(), AdminError> {
    if !metadata.fetch_catalog(base).await {
        return Ok(());
    }

    let table = base.keyspaces.table();
    // `upgraded` adds `redis-siblings` where the earlier release let Redis clients write.
    let lacks_flag =
        |(name, it): &(&Keyspace, &KeyspaceSettings)| it.upgraded(name.as_str()) != **it;
    let mut lacking = Vec::from_iter(table.created().filter(lacks_flag).map(|(name, _)| name));
    lacking.sort();
    for keyspace in lacking {
        let next = |entry: &Entry| {
            let mut stored = created(entry)?;
            stored.settings = stored.settings.upgraded(keyspace.as_str());
            Some(stored)
        };
        change(base, metadata, keyspace, next).await?;
    }

    // The third step needs no vote: its entry has a higher rank, and so wins against any other.
    let name = ClusterSettings::REQUIRE_KEYSPACES;
    let proposer = Proposer::new(base, &metadata.catalog, COMMAND_WAIT);
    proposer.declare_next(name, ADOPTED_RANK, Some(ON.to_owned()));
    proposer.spread(name).await;
    tracing::info!("unknown keyspaces are refused from now on");
    Ok(())
}

/// Lets a majority decide the entry that `next` makes of the latest one.
async fn change(
    base: &Base,
    metadata: &Metadata,
    keyspace: &Keyspace,
    next: impl Fn(&Entry) -> Option<KeyspaceEntry>,
) -> Result<(), AdminError> {
    let next = |entry: &Entry| {
        Ok(next(entry).map(|next| Next {
            rank: entry.rank,
            value: Some(next.to_string()),
        }))
    };

    let name = KeyspaceSettings::name_of(keyspace.as_str());
    let mut proposer = Proposer::new(base, &metadata.catalog, COMMAND_WAIT);
    proposer.decide(&name, next).await?;
    proposer.confirm(&name, |_, _| true).await
}

fn created(entry: &Entry) -> Option<KeyspaceEntry> {
    KeyspaceEntry::of(entry).filter(|stored| stored.settings.dropped.is_none())
}
