//! `dynamokv import redis://HOST`: copies the databases of a running Redis into keyspaces.
//!
//! A *gap* is something that the import lacks beyond single keys, such as a whole database. Single
//! keys that cannot be imported are listed in a file of *rejects*.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_redis::database_keyspace;
use serde_json::json;

use super::KEY_CHARACTERS_SHOWN;
use super::rejects::Rejects;
use super::target::{Target, is_database};
use crate::args::ImportArgs;
use crate::bulk::{Loader, Method, Nodes, Pace, Progress};
use crate::command::printed;
use crate::content::Content;
use crate::element;
use crate::error::{Error, Result};
use crate::output::{Screen, note};
use crate::redis::{Connection, Info, Outcome, Reader, Url};
use crate::view::{ImportedDatabase, ImportedRedis, Tally, counted};

pub(super) async fn import(url: &Url, args: &ImportArgs, screen: &Screen) -> Result<()> {
    if let Some(option) = args.option_of_files() {
        return Err(Error::Usage(format!(
            "--{option}: this option applies only when importing a file"
        )));
    }
    let (connection, info) = Connection::open(url, args.connect.timeout()).await?;
    let nodes = Nodes::connect(&args.connect, screen).await?;
    let plan = Plan::new(&nodes, &info, url.database, args.keyspace.as_deref()).await?;
    for gap in &plan.gaps {
        note(&format!("warning: {url}: {gap}"));
    }

    let mut import = Import {
        args,
        connection,
        nodes,
        rejects: Rejects::new(args, None, "jsonl", Bytes::new()),
        progress: Progress::new("importing", screen),
        has_field_ttls: info.has_field_ttls,
        keys_expected: plan
            .keyspaces
            .keys()
            .filter_map(|it| info.keys.get(it))
            .sum(),
        keys_read: 0,
    };
    let mut databases = Vec::new();
    for (database, keyspace) in plan.keyspaces {
        let records = import.copy(database, &keyspace).await.map_err(advise)?;
        databases.push(ImportedDatabase {
            database,
            keyspace,
            records,
        });
    }
    drop(import.progress);

    let imported = ImportedRedis {
        source: url.to_string(),
        databases,
        gaps: plan.gaps,
        rejects: import.rejects.file(),
    };
    printed(screen.show(&imported))?;
    check_complete(imported, import.rejects.count)
}

/// Fails if anything that was asked for has stayed behind.
fn check_complete(imported: ImportedRedis, rejected: u64) -> Result<()> {
    let mut gaps = imported.gaps;
    if let Some(file) = imported.rejects {
        let keys = counted(rejected, "key is", "keys are");
        gaps.push(format!("{keys} not imported, and listed in {file}"));
    }
    if gaps.is_empty() {
        return Ok(());
    }

    let message = format!("{}: {}", imported.source, gaps.join(". Also, "));
    Err(Error::Usage(message).with_hint(
        "keep the Redis server until you have moved the remaining data or no longer need it",
    ))
}

fn advise(error: Error) -> Error {
    if !error.is_not_done() {
        return error;
    }
    error.with_hint(
        "some keys may have been written; fix the cause and retry the import, which overwrites \
         them",
    )
}

/// Which databases go where.
#[derive(Default)]
struct Plan {
    keyspaces: BTreeMap<u32, String>,
    /// What the import will lack, apart from single keys.
    gaps: Vec<String>,
}

impl Plan {
    async fn new(
        nodes: &Nodes,
        info: &Info,
        chosen: Option<u32>,
        keyspace: Option<&str>,
    ) -> Result<Self> {
        let databases = match chosen {
            None if !info.keys.is_empty() => info.keys.keys().copied().collect(),
            _ => vec![chosen.unwrap_or(0)],
        };

        let mut plan = Self::default();
        for database in databases {
            let target = match (keyspace, database_keyspace(database)) {
                (Some(name), _) if database == chosen.unwrap_or(0) => Ok(name.to_owned()),
                // The keys of two databases could have one name.
                (Some(_), _) => Err("a keyspace takes one database".to_owned()),
                (None, Some(name)) if database == 0 || is_database(nodes, &name).await? => Ok(name),
                (None, Some(name)) => Err(format!("{name} has another use")),
                (None, None) => Err("its number has no keyspace".to_owned()),
            };

            match target {
                Ok(name) => {
                    plan.keyspaces.insert(database, name);
                }
                Err(cause) => {
                    let keys = counted(*info.keys.get(&database).unwrap_or(&0), "key", "keys");
                    plan.gaps.push(format!(
                        "database {database} with {keys} is not imported, since {cause}; end the \
                         URL with /{database}, and name a keyspace with --keyspace"
                    ));
                }
            }
        }

        if info.is_cluster {
            let gap =
                "a node of a Redis Cluster holds only a part of the keys; import each primary";
            plan.gaps.push(gap.to_owned());
        }
        if info.is_stale {
            let gap = "this replica has no link to its primary, so it may lack keys and changes";
            plan.gaps.push(gap.to_owned());
        }
        Ok(plan)
    }
}

struct Import<'a> {
    args: &'a ImportArgs,
    connection: Connection,
    nodes: Arc<Nodes>,
    rejects: Rejects,
    progress: Progress,
    has_field_ttls: bool,
    keys_expected: u64,
    keys_read: u64,
}

impl Import<'_> {
    async fn copy(&mut self, database: u32, keyspace: &str) -> Result<Tally> {
        // A connection begins in database 0, and some servers have no `SELECT`.
        if database > 0 {
            self.connection.select(database).await?;
        }
        let rejected_before = self.rejects.count;
        let mut loader = Loader::new(Arc::clone(&self.nodes), Pace::new(self.args.rate));

        let mut target = None;
        let mut cursor = 0;
        loop {
            let (next, keys) = self.connection.scan(cursor).await?;
            if let Some(first) = keys.first() {
                // The keyspace is examined only at the first key, which `Target::open` needs.
                let target = match &mut target {
                    Some(target) => target,
                    none => none.insert(Target::open(&self.nodes, keyspace, first).await?),
                };
                self.copy_keys(database, keys, target, &mut loader).await?;
            }
            if next == 0 {
                break;
            }
            cursor = next;
        }

        loader.flush().await?;
        reject_refused(&mut self.rejects, database, &mut loader)?;
        Ok(Tally::new(
            &loader.loaded,
            self.rejects.count - rejected_before,
        ))
    }

    async fn copy_keys(
        &mut self,
        database: u32,
        keys: Vec<Bytes>,
        target: &Target,
        loader: &mut Loader<()>,
    ) -> Result<()> {
        let limit = target.value_bytes_max;
        let mut reader = Reader::new(
            &mut self.connection,
            keys,
            limit,
            self.has_field_ttls,
            target.keeps_siblings,
        );
        while let Some(outcomes) = reader.next().await? {
            self.keys_read += outcomes.len() as u64;
            let share = self.keys_read as f64 / self.keys_expected.max(1) as f64;
            self.progress.advance(outcomes.len(), Some(share.min(1.0)));

            for (key, outcome) in outcomes {
                match outcome {
                    Outcome::Read(value) => {
                        for record in target.records(&key, value, self.args.ttl) {
                            // `--ttl` is for whole keys, not for their members.
                            let method = match record.sort.is_empty() {
                                true => super::method(self.args),
                                false => Method::Import(None),
                            };
                            loader.add(method, record, ()).await?;
                        }
                    }
                    Outcome::Gone => loader.loaded.expired += 1,
                    Outcome::Left(cause) => reject(&mut self.rejects, database, &key, &cause)?,
                }
            }
            reject_refused(&mut self.rejects, database, loader)?;
        }
        Ok(())
    }
}

fn reject_refused(rejects: &mut Rejects, database: u32, loader: &mut Loader<()>) -> Result<()> {
    for (record, (), mut cause) in loader.loaded.refused.drain(..) {
        if let Some(element) = element::describe(&record.sort) {
            cause = format!(
                "{}: {cause}",
                Content::Text(element).abridged(KEY_CHARACTERS_SHOWN)
            );
        }
        reject(rejects, database, &record.key, &cause)?;
    }
    Ok(())
}

fn reject(rejects: &mut Rejects, database: u32, key: &[u8], cause: &str) -> Result<()> {
    let key = Content::of(key);
    let shown = key.abridged(KEY_CHARACTERS_SHOWN);
    let place = format!("database {database}, key \"{shown}\"");
    let line = json!({"database": database, "key": key, "cause": cause});
    rejects.add(&place, line.to_string().as_bytes(), cause)
}
