//! Clusters of real nodes in this process. Each file proves one promise of the store.

mod amendments;
mod anti_entropy;
mod bad_input;
mod catalog;
mod deletes;
mod expiry;
mod formats;
mod gateway;
mod hinted_handoff;
mod items;
mod joining_and_leaving;
mod keyspace_drops;
mod linearizable;
mod progress;
mod quorums;
mod quotas;
mod ranges;
mod readiness;
mod redis;
mod redis_crdts;
mod refused_nodes;
mod restarts;
mod scrub;
mod siblings;
mod tombstones;
mod waits;
