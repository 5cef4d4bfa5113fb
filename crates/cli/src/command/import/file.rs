//! `dynamokv import FILE`: writes the rows of files or a pipe into a keyspace.
//!
//! Rows that are invalid, or that the cluster refuses, are copied to a file of *rejects*, which the
//! user can correct and import.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_rows::Format;

use super::input::Input;
use super::inputs::Inputs;
use super::rejects::Rejects;
use super::row::Row;
use super::target;
use crate::args::ImportArgs;
use crate::bulk::{Loader, Method, Nodes, Pace, Progress};
use crate::command::printed;
use crate::element::expiry_note;
use crate::error::{Error, Result};
use crate::output::Screen;
use crate::view::{Imported, Tally};

/// Bytes of row text after which all pending writes are awaited. The loader keeps the text of a row
/// until that is written, but limits only the bytes of its record.
const KEPT_TEXT_BYTES_MAX: usize = 64 << 20;
/// The prefix of the media types of Redis collections that are stored as one value.
const COLLECTIONS: &str = "application/vnd.dynamokv.";
const UNREADABLE: &str = "Redis clients cannot read this collection in a keyspace that keeps \
    siblings; import it into a linearizable keyspace, or use `dynamokv import redis://HOST -k NAME` \
    to turn hashes and sets into maps and sets";

pub(super) async fn import(paths: &[&Path], args: &ImportArgs, screen: &Screen) -> Result<()> {
    let keyspace = super::keyspace(args);
    let mut inputs = Inputs::open(paths, keyspace, args).await?;
    let nodes = Nodes::connect(&args.connect, screen).await?;
    let mut import = Import {
        method: super::method(args),
        loader: Loader::new(Arc::clone(&nodes), Pace::new(args.rate)),
        progress: Progress::new("importing", screen),
        checks: Checks {
            nodes: &nodes,
            keeps_siblings: None,
        },
    };

    // The files that a file of rejects must not replace.
    let mut in_use = BTreeSet::from_iter(paths.iter().flat_map(|path| path.canonicalize()));
    let mut files = Vec::new();
    let mut rejected = 0;
    while let Some(input) = inputs.next().await {
        let ending = match input.format {
            Format::Csv => "csv",
            _ => "jsonl",
        };
        let mut rejects = Rejects::new(args, Some(&input.path), ending, input.header.clone());
        rejects.check_spares(&in_use)?;
        import.load(input, &mut rejects).await?;

        rejected += rejects.count;
        if let Some(file) = rejects.file() {
            in_use.extend(Path::new(&file).canonicalize());
            files.push(file);
        }
    }
    drop(import.progress);

    let (_, failure) = inputs.finish();
    printed(screen.show(&Imported {
        keyspace: keyspace.to_owned(),
        records: Tally::new(&import.loader.loaded, rejected),
        rejects: files.first().cloned(),
    }))?;
    match failure {
        Some(failure) => Err(failure),
        None if files.is_empty() => Ok(()),
        None => {
            let message = format!("rows that are not imported: {rejected}");
            let files = files.join(" and ");
            let hint = format!(
                "import {files} with the same options, once you have corrected the rows or added \
                 the option that their warnings name"
            );
            Err(Error::Usage(message).with_hint(hint))
        }
    }
}

struct Import<'a> {
    method: Method,
    loader: Loader<Source>,
    progress: Progress,
    checks: Checks<'a>,
}

impl Import<'_> {
    /// Writes or rejects each row of an input.
    async fn load(&mut self, input: &mut Input, rejects: &mut Rejects) -> Result<()> {
        let loader = &mut self.loader;
        let mut text_bytes = 0;

        while let Some(rows) = input.next().await {
            self.progress.advance(rows.len(), None);
            for mut row in rows {
                self.checks.prepare(&mut row).await?;

                text_bytes += row.expiry_text.len() + row.text.len();
                let source = (row.line, [row.expiry_text, row.text]);
                match row.record {
                    Ok(record) => loader
                        .add(self.method, record, source)
                        .await
                        .map_err(advise)?,
                    Err(cause) => reject(rejects, &input.name, source, &cause)?,
                }

                if text_bytes > KEPT_TEXT_BYTES_MAX {
                    text_bytes = 0;
                    loader.flush().await.map_err(advise)?;
                    reject_refused(rejects, &input.name, loader)?;
                }
            }
            reject_refused(rejects, &input.name, loader)?;
        }

        loader.flush().await.map_err(advise)?;
        reject_refused(rejects, &input.name, loader)
    }
}

/// Asks the cluster whether it can serve a kind of row, at the first row of that kind.
struct Checks<'a> {
    nodes: &'a Nodes,
    /// Whether the keyspace keeps siblings; `None` until a row makes that matter.
    keeps_siblings: Option<bool>,
}

impl Checks<'_> {
    /// Completes the record of a row, or replaces it by the cause for which it is rejected.
    async fn prepare(&mut self, row: &mut Row) -> Result<()> {
        let Ok(record) = &mut row.record else {
            return Ok(());
        };

        if let Some(end_ms) = row.key_expires_ms {
            record
                .values
                .push(expiry_note(Some(end_ms).filter(|ms| *ms > 0)));
        }

        let mut media_types = record.values.iter().flat_map(|value| &value.content_type);
        if media_types.any(|media_type| media_type.starts_with(COLLECTIONS)) {
            if self.keeps_siblings.is_none() {
                let keyspace_info = target::keyspace_info(self.nodes, &record.keyspace).await?;
                self.keeps_siblings = Some(keyspace_info.keeps_siblings);
            }
            if self.keeps_siblings == Some(true) {
                row.record = Err(UNREADABLE.to_owned());
            }
        }
        Ok(())
    }
}

fn advise(error: Error) -> Error {
    match error.is_not_done() {
        true => error.with_hint(
            "some rows may have been written; retry the import, which creates no siblings",
        ),
        false => error,
    }
}

/// The number of the first line of a row, and its text after that of its key's expiry. So a rejected
/// row keeps its expiry when it is imported again.
type Source = (u64, [Bytes; 2]);

fn reject(rejects: &mut Rejects, input: &str, (line, texts): Source, cause: &str) -> Result<()> {
    rejects.add(&format!("{input}, line {line}"), &texts.concat(), cause)
}

fn reject_refused(rejects: &mut Rejects, input: &str, loader: &mut Loader<Source>) -> Result<()> {
    let mut refused = loader.loaded.refused.drain(..);
    refused.try_for_each(|(_, source, cause)| reject(rejects, input, source, &cause))
}
