//! Saves what this node requests of the next membership change: to join, to leave, or another
//! *place*, which is its weight and zone.
//!
//! A place is *ordered* if an operator's command has set it, and *configured* if it comes from the
//! node's settings. A *withdrawal* is an operator's cancellation of the request.

use std::num::NonZeroU32;

use dynamokv_ring::Zone;
use dynamokv_storage::{Batch, ObjectStore};

use super::{LEAVING, MEMBER};
use crate::{Error, NodeConfig};

/// The weight and zone set by an operator, and on the next line those configured at that time.
const WEIGHT_AND_ZONE: &str = "cluster/place";
/// The serial of the last withdrawal that this node has carried out, as a big-endian number.
const WITHDRAWN: &str = "cluster/withdrawn";
/// A [`JoinStart`]: a big-endian number and a byte.
pub(super) const JOIN_START: &str = "cluster/join-start";

/// The state of a node before it took any copy as a joiner.
#[derive(Clone, Copy)]
pub(crate) struct JoinStart {
    /// In milliseconds since the Unix epoch.
    pub(crate) at_ms: u64,
    pub(crate) had_records: bool,
}

/// The weight and failure zone of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WeightAndZone {
    pub(crate) weight: NonZeroU32,
    pub(crate) zone: Zone,
}

impl WeightAndZone {
    pub(crate) fn configured(config: &NodeConfig) -> Self {
        Self {
            weight: config.weight,
            zone: Zone::from(config.zone.as_str()),
        }
    }
}

/// The weight and zone that were set by an operator or inherited.
pub(crate) struct OrderedPlace {
    pub(crate) place: WeightAndZone,
    then_configured: WeightAndZone,
}

impl OrderedPlace {
    /// Returns the place that holds under the present settings. The ordered weight or zone holds
    /// until its setting is changed, and then gives way to that.
    pub(crate) fn given(&self, configured: &WeightAndZone) -> WeightAndZone {
        let mut place = self.place.clone();
        if configured.weight != self.then_configured.weight {
            place.weight = configured.weight;
        }
        if configured.zone != self.then_configured.zone {
            place.zone = configured.zone.clone();
        }
        place
    }
}

/// Returns what [`save_weight_and_zone`] has saved.
pub(crate) fn load_ordered_place(store: &ObjectStore) -> Result<Option<OrderedPlace>, Error> {
    let unreadable = || Error::BadMemory {
        entry: WEIGHT_AND_ZONE,
    };
    let bytes = store.meta_get(WEIGHT_AND_ZONE)?.unwrap_or_default();
    if bytes.is_empty() {
        return Ok(None);
    }

    let text = std::str::from_utf8(&bytes).map_err(|_| unreadable())?;
    let place = |text: &str| {
        let (weight, zone) = text.split_once(' ')?;
        let weight = weight.parse().ok()?;
        let zone = Zone::from(zone);
        Some(WeightAndZone { weight, zone })
    };

    // A zone from an earlier release can have line breaks. So each break is tried as the separator,
    // and a reading with the same zone in both halves is preferred.
    let readings = text.match_indices('\n').filter_map(|(at, _)| {
        Some(OrderedPlace {
            place: place(&text[..at])?,
            then_configured: place(&text[at + 1..])?,
        })
    });
    let likeliest = readings.min_by_key(|it| it.place.zone != it.then_configured.zone);
    likeliest.map(Some).ok_or_else(unreadable)
}

/// Saves the weight and zone set by an operator, with those configured at that time.
pub(crate) async fn save_weight_and_zone(
    store: &ObjectStore,
    ordered: &WeightAndZone,
    configured: &WeightAndZone,
) -> Result<(), dynamokv_storage::Error> {
    let mut batch = Batch::new();
    stage_weight_and_zone(&mut batch, ordered, configured);
    store.wait_fsync(store.write(batch)?).await
}

/// Saves that this node was asked to leave.
pub(crate) async fn save_leaving(store: &ObjectStore) -> Result<(), dynamokv_storage::Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, LEAVING, "yes");
    store.wait_fsync(store.write(batch)?).await
}

/// Saves that the request is withdrawn. With a `place`, the node stays and has that place again.
/// Without one, it leaves.
pub(crate) async fn save_withdrawn(
    store: &ObjectStore,
    serial: u64,
    place: Option<&WeightAndZone>,
    configured: &WeightAndZone,
) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, WITHDRAWN, serial.to_be_bytes());
    ObjectStore::stage_meta(&mut batch, LEAVING, place.map_or("yes", |_| ""));
    if let Some(place) = place {
        stage_weight_and_zone(&mut batch, place, configured);
    }
    Ok(store.wait_fsync(store.write(batch)?).await?)
}

/// Returns the serial that [`save_withdrawn`] has saved.
pub(crate) fn load_withdrawn(store: &ObjectStore) -> Result<Option<u64>, Error> {
    let bytes = store.meta_get(WITHDRAWN)?.unwrap_or_default();
    Ok(bytes.as_ref().try_into().ok().map(u64::from_be_bytes))
}

/// Saves the start of a join. Not synced.
pub(crate) fn save_join_start(
    store: &ObjectStore,
    start: JoinStart,
) -> Result<(), dynamokv_storage::Error> {
    let mut value = start.at_ms.to_be_bytes().to_vec();
    value.push(start.had_records.into());

    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, JOIN_START, value);
    store.write(batch).map(drop)
}

/// Returns what [`save_join_start`] has saved, unless this node has become a member since.
pub(crate) fn load_join_start(
    store: &ObjectStore,
) -> Result<Option<JoinStart>, dynamokv_storage::Error> {
    if store.meta_get(MEMBER)?.is_some() {
        return Ok(None);
    }

    let value = store.meta_get(JOIN_START)?.unwrap_or_default();
    Ok(value.split_first_chunk().map(|(at_ms, flag)| JoinStart {
        at_ms: u64::from_be_bytes(*at_ms),
        had_records: flag != [0],
    }))
}

fn stage_weight_and_zone(batch: &mut Batch, ordered: &WeightAndZone, configured: &WeightAndZone) {
    let lines = [ordered, configured].map(|place| format!("{} {}", place.weight, place.zone));
    ObjectStore::stage_meta(batch, WEIGHT_AND_ZONE, lines.join("\n"));
}
