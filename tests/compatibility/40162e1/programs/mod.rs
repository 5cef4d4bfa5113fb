//! Programs that use only the API of the release 40162e1. Never edit them.

mod embedded;
mod gossip_256_keys;
mod gossip_forgets;
mod gossip_settings;
mod peers;
mod ring_weights;
mod settings_atomic;
