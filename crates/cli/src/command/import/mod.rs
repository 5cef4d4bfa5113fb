//! Brings data into the cluster, from a file or from a running Redis.

mod dry_run;
mod duplicates;
mod file;
mod gzip;
mod input;
mod key_expiry;
mod limits;
mod redis;
mod rejects;
mod row;
mod target;

use dynamokv::storage::Keyspace;

use crate::args::{ImportArgs, ImportSource};
use crate::bulk::Method;
use crate::error::{Error, Result};
use crate::output::Screen;

/// No node takes a row of this size, and its message would fail as a whole.
const ROW_BYTES_MAX: usize = 64 << 20;
/// Rows or keys that warnings name, of those that are rejected and of those that are repeated.
const NAMED_MAX: u64 = 100;
/// A warning has so much of a key, the file of rejects all of it.
const KEY_CHARACTERS_SHOWN: usize = 200;

pub(super) async fn import(args: &ImportArgs, screen: &Screen) -> Result<()> {
    if let Some(keyspace) = &args.keyspace {
        Keyspace::new(keyspace).map_err(|error| Error::Usage(error.to_string()))?;
    }
    match &args.source {
        ImportSource::File(path) if args.dry_run => dry_run::show(path, args, screen).await,
        ImportSource::File(path) => file::import(path, args, screen).await,
        ImportSource::Redis(url) => redis::import(url, args, screen).await,
    }
}

fn method(args: &ImportArgs) -> Method {
    Method::Import(args.ttl.map(|ttl| ttl.as_millis() as u64))
}
