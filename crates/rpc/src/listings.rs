//! Pages of keys and of items, as clients and as other nodes ask for them.

pub use dynamokv_coordinator::repair::{ItemScan, ItemState, ItemStates};
pub use dynamokv_objects::{ItemPage, ItemsRequest, KeyPage, KeysRequest};

pub use crate::keys::{KeyScan, KeyState, KeyStates};
