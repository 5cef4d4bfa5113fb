//! `dynamokv import`: brings data into the cluster, from files or from a running Redis.

mod dry_run;
mod duplicates;
mod file;
mod gzip;
mod input;
mod inputs;
mod key_expiry;
mod limits;
mod redis;
mod rejects;
mod row;
mod target;

use std::path::Path;

use dynamokv::storage::Keyspace;

use crate::args::{ImportArgs, ImportSource};
use crate::bulk::Method;
use crate::error::{Error, Result};
use crate::output::Screen;

/// Limit of a row. No node takes a larger one, and it would make its whole batch fail.
const ROW_BYTES_MAX: usize = 64 << 20;
/// Number of rejected rows or keys that get a warning of their own, and likewise of duplicates.
const NAMED_MAX: u64 = 100;
/// Length to which a warning cuts a key. The file of rejected rows has the whole key.
const KEY_CHARACTERS_SHOWN: usize = 200;

pub(super) async fn import(args: &ImportArgs, screen: &Screen) -> Result<()> {
    if let Some(keyspace) = &args.keyspace {
        Keyspace::new(keyspace).map_err(|error| Error::Usage(error.to_string()))?;
    }
    if let [ImportSource::Redis(url)] = &args.sources[..] {
        return redis::import(url, args, screen).await;
    }

    let paths = files(args)?;
    match args.dry_run {
        true => dry_run::show(&paths, args, screen).await,
        false => file::import(&paths, args, screen).await,
    }
}

/// Returns the paths of the sources. A mistyped one is named before any is read.
fn files(args: &ImportArgs) -> Result<Vec<&Path>> {
    let usage = |message: &str| Err(Error::Usage(message.to_owned()));
    if args.sources.len() > 1 && args.rejects.is_some() {
        return usage("--rejects: takes the rows of one file; leave it out to get one beside each");
    }

    let mut paths = Vec::new();
    for source in &args.sources {
        let ImportSource::File(path) = source else {
            return usage("a Redis server must be the only source; import each by its own command");
        };
        paths.push(path.as_path());
    }

    for path in paths.iter().filter(|path| **path != Path::new("-")) {
        path.metadata().map_err(Error::io(path.display()))?;
    }
    Ok(paths)
}

fn keyspace(args: &ImportArgs) -> &str {
    args.keyspace.as_deref().unwrap_or("default")
}

fn method(args: &ImportArgs) -> Method {
    Method::Import(args.ttl.map(|ttl| ttl.as_millis() as u64))
}
