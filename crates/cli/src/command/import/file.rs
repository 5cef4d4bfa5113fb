//! Writes the rows of a file or a pipe into a keyspace.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_rows::Format;

use super::input::Input;
use super::rejects::Rejects;
use super::row::Row;
use super::target;
use crate::args::ImportArgs;
use crate::bulk::{Loader, Nodes, Pace, Progress};
use crate::command::printed;
use crate::element::expiry_note;
use crate::error::{Error, Result};
use crate::output::Screen;
use crate::view::{Imported, Tally};

/// The loader keeps the text of a row until that is written, but counts only the bytes of its record.
const KEPT_TEXT_BYTES_MAX: usize = 64 << 20;
/// The media types of the collections of Redis that are stored as one value.
const COLLECTIONS: &str = "application/vnd.dynamokv.";
const UNREADABLE: &str = "Redis clients cannot read this collection in a keyspace that keeps \
    siblings; import it into a linearizable keyspace, or use `dynamokv import redis://HOST -k NAME` \
    to turn hashes and sets into maps and sets";

pub(super) async fn import(path: &Path, args: &ImportArgs, screen: &Screen) -> Result<()> {
    let mut input = Input::open(path, args).await?;
    let name = input.name.clone();
    let nodes = Nodes::connect(&args.connect, screen).await?;

    let ending = match input.format {
        Format::Csv => "csv",
        _ => "jsonl",
    };
    let mut rejects = Rejects::new(args, Some(path), ending, input.header.clone())?;

    let method = super::method(args);
    let mut loader = Loader::new(Arc::clone(&nodes), Pace::new(args.rate));
    let progress = Progress::new("importing", screen);
    let mut checks = Checks {
        nodes: &nodes,
        keeps_siblings: None,
    };
    let mut text_bytes = 0;
    while let Some(rows) = input.next().await {
        progress.advance(rows.len(), None);
        for mut row in rows {
            checks.prepare(&mut row).await?;

            text_bytes += row.expiry_text.len() + row.text.len();
            let source = (row.line, [row.expiry_text, row.text]);
            match row.record {
                Ok(record) => loader.add(method, record, source).await.map_err(advise)?,
                Err(cause) => reject(&mut rejects, &name, source, &cause)?,
            }

            if text_bytes > KEPT_TEXT_BYTES_MAX {
                text_bytes = 0;
                loader.flush().await.map_err(advise)?;
                reject_refused(&mut rejects, &name, &mut loader)?;
            }
        }
        reject_refused(&mut rejects, &name, &mut loader)?;
    }
    loader.flush().await.map_err(advise)?;
    reject_refused(&mut rejects, &name, &mut loader)?;
    drop(progress);

    let file = rejects.file();
    printed(screen.show(&Imported {
        keyspace: input.keyspace,
        records: Tally::new(&loader.loaded, rejects.count),
        rejects: file.clone(),
    }))?;
    match (input.failure, file) {
        (Some(failure), _) => Err(failure),
        (None, Some(file)) => Err(Error::Usage(format!(
            "{name}: rows that are not imported: {}",
            rejects.count
        ))
        .with_hint(format!(
            "correct them in {file}, and import that with the same options"
        ))),
        (None, None) => Ok(()),
    }
}

/// Asks the cluster whether it can serve a kind of row, at the first row of that kind.
struct Checks<'a> {
    nodes: &'a Nodes,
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
                let facts = target::facts(self.nodes, &record.keyspace).await?;
                self.keeps_siblings = Some(facts.keeps_siblings);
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
