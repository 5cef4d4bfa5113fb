//! What a store records about itself: its node, its format, whether it was closed cleanly, and two
//! counters.
//!
//! The *generation* rises at each opening. The *incarnation* rises whenever writes may have been
//! lost. That *voids* all *positions*: the last dot (id of a write) that this node has issued for
//! each key can no longer be trusted, so no dot is issued twice. See
//! [`ObjectStore`](super::ObjectStore).

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::meta::{self, Owner};
use crate::engine::sync::GroupCommit;
use crate::engine::{Batch, Engine};
use crate::{Error, Result};

/// Format of a store that all releases can read.
const FIRST_FORMAT: u64 = 1;
/// Format of a store that may have values that expire.
pub(super) const EXPIRY_FORMAT: u64 = 2;
/// Format of a store that may have items.
pub(super) const ITEMS_FORMAT: u64 = 3;
/// Format of a store that may have *registers*, the linearizable keys.
pub(super) const REGISTERS_FORMAT: u64 = 4;
/// Format of a store that may have keyspaces which were emptied, and so continue under a numbered
/// name. Those *incarnations* are unrelated to that of the store.
const KEYSPACE_INCARNATIONS_FORMAT: u64 = 5;
/// Format of a store whose contexts may have *marks*: metadata for last-writer-wins and retries.
pub(super) const MARKS_FORMAT: u64 = 6;
/// Format of a store whose registers may have *receipts*, the answers that are kept for retries.
pub(super) const RECEIPTS_FORMAT: u64 = 7;
/// Format of a store whose registers may be *spliced*: stored as changes to an earlier version.
pub(super) const SPLICES_FORMAT: u64 = 11;
/// The newest format that this release can read.
const NEWEST_FORMAT: u64 = 11;

const FORMAT_ENTRY: &str = "format";
const NODE_ENTRY: &str = "node";
const GENERATION_ENTRY: &str = "generation";
const INCARNATION_ENTRY: &str = "incarnation";
const CLEAN_ENTRY: &str = "clean-stop";

/// State of a store when it was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opened {
    /// The store is new.
    Fresh,
    /// It was closed cleanly.
    Clean,
    /// It was not closed cleanly: unsynced writes may be missing, and all positions are void.
    Unclean,
}

/// Numbers that change at each opening.
pub(super) struct Identity {
    pub(super) opened: Opened,
    pub(super) generation: u64,
    /// Positions of another incarnation are void.
    pub(super) incarnation: u64,
    pub(super) format: Format,
}

/// The format on disk. It rises with the first record that needs it, so that earlier releases refuse
/// the store instead of reading the record as damaged.
pub(super) struct Format {
    current: AtomicU64,
    /// Held while it rises, so that it never falls.
    raising: Mutex<()>,
}

impl Format {
    pub(super) fn get(&self) -> u64 {
        self.current.load(Ordering::Acquire)
    }

    /// Returns whether the format has reached `needed`. One atomic load.
    pub(super) fn has_reached(&self, needed: u64) -> bool {
        self.get() >= needed
    }

    /// Raises the format before the first write that needs it. One atomic load if it is high enough.
    pub(super) fn raise(&self, needed: u64, sync: &GroupCommit) -> Result<()> {
        if self.has_reached(needed) {
            return Ok(());
        }
        let _raising = self.raising.lock();
        if !self.has_reached(needed) {
            let mut batch = Batch::new();
            meta::stage_number(&mut batch, FORMAT_ENTRY, needed);
            sync.write(batch)?;
            self.current.store(needed, Ordering::Release);
            // The engine's files have a format of their own, which `hold_format` keeps old for
            // earlier releases. Those now refuse the store anyway.
            if needed >= KEYSPACE_INCARNATIONS_FORMAT {
                sync.engine().hold_format(false);
            }
        }
        Ok(())
    }
}

/// Refuses a format that this release cannot read.
pub(super) fn check_format(found: u64) -> Result<()> {
    if found > NEWEST_FORMAT {
        let supported = NEWEST_FORMAT;
        return Err(Error::NewerFormat { found, supported });
    }
    Ok(())
}

/// The id of the node that the store belongs to; `None` if there is no store.
pub(super) fn owner(engine: &dyn Engine) -> Result<Option<u64>> {
    meta::read_number(engine, NODE_ENTRY)
}

/// Gives the store to another node. As after a crash, all positions are void at the next opening.
pub(super) fn change_owner(engine: &dyn Engine, node: u64) -> Result<()> {
    let mut batch = Batch::new();
    meta::stage_number(&mut batch, NODE_ENTRY, node);
    meta::stage_removal(&mut batch, Owner::Store, CLEAN_ENTRY);
    engine.write(batch)?;
    engine.sync()
}

/// Reads the identity, and adds its successor to `batch`, together with the deletion of the
/// clean-stop mark. The batch must be durable before the store is used.
pub(super) fn advance(engine: &dyn Engine, node: u64, batch: &mut Batch) -> Result<Identity> {
    let format = meta::read_number(engine, FORMAT_ENTRY)?;
    format.map(check_format).transpose()?;
    if let Some(found) = owner(engine)?.filter(|owner| *owner != node) {
        return Err(Error::ForeignNode { found, given: node });
    }
    if let Some(format) = format {
        // Until the format is raised, the release that wrote the files must still read them.
        engine.hold_format(format < KEYSPACE_INCARNATIONS_FORMAT);
    }
    let opened = match (format, meta::read(engine, Owner::Store, CLEAN_ENTRY)?) {
        (None, _) => Opened::Fresh,
        // If synced writes are missing, the mark belongs to an earlier stop.
        (Some(_), Some(_)) if !engine.lost_synced_writes() => Opened::Clean,
        (Some(_), _) => Opened::Unclean,
    };
    let generation = meta::read_number(engine, GENERATION_ENTRY)?.unwrap_or(0) + 1;
    let found = meta::read_number(engine, INCARNATION_ENTRY)?.unwrap_or(0);
    let incarnation = if opened == Opened::Clean {
        found
    } else {
        found + 1
    };

    let format = format.unwrap_or(FIRST_FORMAT);
    meta::stage_number(batch, FORMAT_ENTRY, format);
    meta::stage_number(batch, NODE_ENTRY, node);
    stage_generation(batch, generation);
    stage_incarnation(batch, incarnation);
    meta::stage_removal(batch, Owner::Store, CLEAN_ENTRY);
    Ok(Identity {
        opened,
        generation,
        incarnation,
        format: Format {
            current: format.into(),
            raising: Mutex::new(()),
        },
    })
}

pub(super) fn stage_generation(batch: &mut Batch, generation: u64) {
    meta::stage_number(batch, GENERATION_ENTRY, generation);
}

pub(super) fn stage_incarnation(batch: &mut Batch, incarnation: u64) {
    meta::stage_number(batch, INCARNATION_ENTRY, incarnation);
}

pub(super) fn stage_clean_stop(batch: &mut Batch) {
    meta::stage(batch, Owner::Store, CLEAN_ENTRY, &[]);
}
