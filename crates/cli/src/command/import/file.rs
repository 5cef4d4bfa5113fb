//! Writes the rows of a file or a pipe into a keyspace.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

use bytes::Bytes;
use dynamokv_rows::{Expiry, Format, Reader, Row};
use dynamokv_rpc::pb;
use tokio::sync::mpsc;

use super::ROW_BYTES_MAX;
use super::rejects::Rejects;
use crate::args::ImportArgs;
use crate::bulk::{Loader, Nodes, Pace, Progress};
use crate::command::printed;
use crate::error::{Error, Result};
use crate::output::{Screen, note};
use crate::view::{Imported, Tally};

/// Rows that pass from the thread that reads them at once.
const CHUNK_ROWS: usize = 256;
const CHUNK_BYTES: usize = 1 << 20;

type Chunk = Vec<Result<Row, dynamokv_rows::Error>>;

pub(super) async fn import(path: &Path, args: &ImportArgs, screen: &Screen) -> Result<()> {
    let keyspace = args.keyspace.as_deref().unwrap_or("default");
    let (name, input) = open(path)?;
    let nodes = Nodes::connect(&args.connect, screen).await?;
    let options = args.options();
    let reader = tokio::task::spawn_blocking(move || Reader::new(input, &options)).await;
    let reader = reader.map_err(|error| Error::Failed(error.to_string()))?;
    let reader = reader.map_err(|error| unreadable(&name, error))?;
    if reader.skipped_lines() > 0 {
        note(&format!(
            "warning: {name}: lines above the header are left out: {}",
            reader.skipped_lines()
        ));
    }

    let ending = match reader.format() {
        Format::Csv => "csv",
        _ => "jsonl",
    };
    let mut rejects = Rejects::new(args, Some(path), ending, reader.header())?;
    let (chunks, mut received) = mpsc::channel(2);
    // No blocking task: the program must be able to end while a pipe is silent.
    std::thread::spawn(move || read(reader, &chunks));

    let method = super::method(args);
    let mut loader = Loader::new(nodes, Pace::new(args.rate));
    let progress = Progress::new("importing", screen);
    let mut failure = None;
    while let Some(chunk) = received.recv().await {
        progress.advance(chunk.len(), None);
        for row in chunk {
            match row {
                Ok(row) => match record_of(keyspace, row.record) {
                    Ok(record) => loader
                        .add(method, record, (row.line, row.text))
                        .await
                        .map_err(advise)?,
                    Err(cause) => reject(&mut rejects, &name, (row.line, row.text), &cause)?,
                },
                Err(error) => failure = Some(unreadable(&name, error)),
            }
        }
        reject_refused(&mut rejects, &name, &mut loader)?;
    }
    loader.flush().await.map_err(advise)?;
    reject_refused(&mut rejects, &name, &mut loader)?;
    drop(progress);
    let file = rejects.file();
    printed(screen.show(&Imported {
        keyspace: keyspace.to_owned(),
        records: Tally::new(&loader.loaded, rejects.count),
        rejects: file.clone(),
    }))?;
    match (failure, file) {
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

/// Returns the name of the input in messages, and the input.
fn open(path: &Path) -> Result<(String, Box<dyn Read + Send>)> {
    if path != Path::new("-") {
        let file = File::open(path).map_err(Error::io(path.display()))?;
        return Ok((path.display().to_string(), Box::new(file)));
    } else if io::stdin().is_terminal() {
        return Err(Error::Usage(
            "name a file, or pipe one into the command".to_owned(),
        ));
    }
    Ok(("standard input".to_owned(), Box::new(io::stdin())))
}

/// Passes on the rows up to the first error, for as long as they are taken.
fn read(reader: Reader<impl Read>, to: &mpsc::Sender<Chunk>) {
    let mut chunk = Chunk::new();
    let mut bytes = 0;
    for row in reader {
        let is_last = row.is_err();
        bytes += row.as_ref().map_or(0, |row| row.text.len());
        chunk.push(row);
        if is_last {
            break;
        } else if chunk.len() >= CHUNK_ROWS || bytes >= CHUNK_BYTES {
            bytes = 0;
            if to.blocking_send(std::mem::take(&mut chunk)).is_err() {
                return;
            }
        }
    }
    // The import may have failed meanwhile.
    let _ = to.blocking_send(chunk);
}

fn record_of(
    keyspace: &str,
    row: Result<dynamokv_rows::Record, String>,
) -> Result<pb::Record, String> {
    let row = row?;
    let bytes: usize = row.values.iter().map(|value| value.bytes.len()).sum();
    if bytes + row.key.len() > ROW_BYTES_MAX {
        return Err(format!(
            "key and values have more than {ROW_BYTES_MAX} bytes"
        ));
    }
    let values = row.values.into_iter().map(|value| pb::RecordValue {
        value: value.bytes,
        content_type: value.content_type,
        expires_ms: match value.expiry {
            Expiry::Never => Some(0),
            Expiry::At(ms) => Some(ms.max(1)),
            _ => None,
        },
        time_ms: 0,
    });
    Ok(pb::Record {
        keyspace: keyspace.to_owned(),
        key: row.key,
        sort: row.sort.unwrap_or_default(),
        values: values.collect(),
        ..pb::Record::default()
    })
}

fn unreadable(name: &str, error: dynamokv_rows::Error) -> Error {
    match error {
        dynamokv_rows::Error::Io(error) => Error::io(name)(error),
        error => Error::Usage(format!("{name}: {error}")),
    }
}

fn advise(error: Error) -> Error {
    match error.is_not_done() {
        true => {
            error.with_hint("some rows may be written; repeat the command, which adds no siblings")
        }
        false => error,
    }
}

/// The number of the first line of a row, and its text.
type Source = (u64, Bytes);

fn reject(rejects: &mut Rejects, input: &str, (line, text): Source, cause: &str) -> Result<()> {
    rejects.add(&format!("{input}, line {line}"), &text, cause)
}

fn reject_refused(rejects: &mut Rejects, input: &str, loader: &mut Loader<Source>) -> Result<()> {
    let mut refused = loader.loaded.refused.drain(..);
    refused.try_for_each(|(_, source, cause)| reject(rejects, input, source, &cause))
}
