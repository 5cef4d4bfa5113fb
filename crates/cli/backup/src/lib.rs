#![doc = include_str!("../README.md")]

mod cluster;
mod create;
mod draft;
mod error;
mod file;
mod gaps;
mod location;
mod manifest;
mod name;
mod prune;
mod read;
mod repository;
mod restore;
mod spans;
mod write;

pub use cluster::{Account, Cluster, Description, Mode};
pub use create::{ACTIVE_FOR, CreateOptions, create};
pub use draft::Draft;
pub use error::{Error, Result};
#[doc(hidden)]
pub use gaps::Gaps;
pub use location::Location;
pub use manifest::{Base, Catalog, FORMAT, Keyspace, Manifest, Run, SHARDS, Shard, Usage};
pub use read::{Backup, Records};
pub use repository::{Found, Repository};
pub use restore::{Outcome, Restore, RestoreOptions, Target, abandon};
#[doc(hidden)]
pub use spans::Spans;
pub use write::ShardWriter;

pub use dynamokv_proto::pb;
