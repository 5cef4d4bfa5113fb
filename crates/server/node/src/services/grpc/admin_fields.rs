//! Parses and checks the fields in the requests of operators. A bad one is an `InvalidArgument`.

use std::num::NonZeroU32;

use dynamokv_gossip::TEXT_BYTES_MAX;
use dynamokv_ring::{NodeId, Zone};
use dynamokv_storage::{DEFAULT_KEYSPACE, Keyspace, ObjectKey};

use crate::local::admin_error::AdminError;

/// Parses the node id in a field.
pub(super) fn node_id(field: &str, text: &str) -> Result<NodeId, AdminError> {
    text.parse().map_err(|error: dynamokv_ring::Error| {
        AdminError::InvalidArgument(format!("{field}: {error}"))
    })
}

pub(super) fn weight(given: u32) -> Result<NonZeroU32, AdminError> {
    let zero = || AdminError::InvalidArgument("weight: is 0, but must be at least 1".to_owned());
    NonZeroU32::new(given).ok_or_else(zero)
}

pub(super) fn zone(given: String) -> Result<Zone, AdminError> {
    let wrong = |reason: String| AdminError::InvalidArgument(format!("zone: {reason}"));
    if given.len() > TEXT_BYTES_MAX {
        let reason = format!(
            "has {} bytes, but may have at most {TEXT_BYTES_MAX}",
            given.len()
        );
        return Err(wrong(reason));
    }
    if given.chars().any(char::is_control) {
        return Err(wrong("contains a control character".to_owned()));
    }
    Ok(Zone::from(given))
}

pub(super) fn object_key(keyspace: &str, key: bytes::Bytes) -> Result<ObjectKey, AdminError> {
    let key = ObjectKey::within(keyspace_named(keyspace)?, key);
    key.map_err(|error| AdminError::InvalidArgument(error.to_string()))
}

pub(super) fn keyspace_named(name: &str) -> Result<Keyspace, AdminError> {
    let name = if name.is_empty() {
        DEFAULT_KEYSPACE
    } else {
        name
    };
    Keyspace::new(name).map_err(|error| AdminError::InvalidArgument(error.to_string()))
}
