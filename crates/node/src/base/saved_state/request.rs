//! What this node requests of the next membership change: to leave, or another weight or zone.

use std::num::NonZeroU32;

use dynamokv_ring::Zone;
use dynamokv_storage::{Batch, ObjectStore};

use super::{LEAVING, load_number};
use crate::{Error, NodeConfig};

/// The weight and zone set by an operator, and on the next line those configured at that time.
const WEIGHT_AND_ZONE: &str = "cluster/place";
/// The serial of the last withdrawal that this node has carried out, as a big-endian number.
const WITHDRAWN: &str = "cluster/withdrawn";

/// The weight and failure zone of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WeightAndZone {
    pub(crate) weight: NonZeroU32,
    /// Contains no line break.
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

/// Returns the weight and zone set by an operator, or the configured ones if these have changed
/// since.
pub(crate) fn load_weight_and_zone(
    store: &ObjectStore,
    configured: &WeightAndZone,
) -> Result<WeightAndZone, Error> {
    let unreadable = || Error::BadMemory {
        entry: WEIGHT_AND_ZONE,
    };
    let bytes = store.meta_get(WEIGHT_AND_ZONE)?.unwrap_or_default();
    if bytes.is_empty() {
        return Ok(configured.clone());
    }
    let text = std::str::from_utf8(&bytes).map_err(|_| unreadable())?;
    let (ordered, then_configured) = text.split_once('\n').ok_or_else(unreadable)?;
    let place = |text: &str| {
        let (weight, zone) = text.split_once(' ')?;
        let weight = weight.parse().ok()?;
        let zone = Zone::from(zone);
        Some(WeightAndZone { weight, zone })
    };
    let ordered = place(ordered).ok_or_else(unreadable)?;
    let news = place(then_configured).as_ref() != Some(configured);
    Ok(if news { configured.clone() } else { ordered })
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

/// Saves that the request is withdrawn: the node has this place again, or else leaves.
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
    Ok(load_number(store, WITHDRAWN)?)
}

fn stage_weight_and_zone(batch: &mut Batch, ordered: &WeightAndZone, configured: &WeightAndZone) {
    let lines = [ordered, configured].map(|place| format!("{} {}", place.weight, place.zone));
    ObjectStore::stage_meta(batch, WEIGHT_AND_ZONE, lines.join("\n"));
}
