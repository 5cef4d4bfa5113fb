//! Clusters of a value that is not DynamoKV's, in one process.
#![allow(clippy::unwrap_used)]

mod batches;
mod conformance;
mod faults;
mod flawed;
mod flaws;
mod hint_writes;
mod hints;
mod quiet_nodes;
mod requests;
mod scans;
mod support;
mod tier;
