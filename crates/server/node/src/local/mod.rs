//! What a node has without any other node: its settings, clock, disk and memory, and the record of
//! its own problems.

pub(crate) mod audience; // who reads the advice of a node

pub(crate) mod admin_error; // why an admin command has failed
pub(crate) mod blocking; // runs work that reads the disk outside of the runtime
pub(crate) mod config; // settings of a node
pub(crate) mod metrics; // names of the metrics, and counters of requests
pub(crate) mod problems; // what does not work, and items that are retried
pub(crate) mod seed; // the seed of all randomness
pub(crate) mod words; // numbers with their nouns, for messages

pub(crate) mod ticks; // common times for periodic work

pub(crate) mod clock; // the time of day, corrected by the other members
mod disk; // the free space for the data directory
pub(crate) mod error; // why a node does not start, or stops
pub(crate) mod memory; // keeps the process below its memory limit
pub(crate) mod open_files; // divides the file descriptors of the process
pub(crate) mod prefetch; // loads the records of requests on a pool of threads

pub(crate) mod engine; // opens the storage engine that the settings name
