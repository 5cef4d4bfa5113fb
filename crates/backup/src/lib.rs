#![doc = include_str!("../README.md")]

mod draft;
mod error;
mod file;
mod manifest;
mod place;
mod prune;
mod read;
mod repository;
mod write;

pub use draft::Draft;
pub use error::{Error, Result};
pub use manifest::{Base, Catalog, FORMAT, Keyspace, Manifest, Run, SHARDS, Shard, Usage};
pub use place::Place;
pub use read::{Backup, Records};
pub use repository::{Found, Repository};
pub use write::ShardWriter;

pub use dynamokv_proto::pb;
