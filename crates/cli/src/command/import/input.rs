//! Reads a file or a pipe as records, and warns of what may be misread.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

use bytes::Bytes;
use dynamokv::storage::crdt::LIFETIME_SORT;
use dynamokv_rows::{Expiry, Format, Reader, Warning};
use dynamokv_rpc::pb;
use tokio::sync::mpsc;

use super::ROW_BYTES_MAX;
use super::duplicates::Duplicates;
use super::gzip;
use super::key_expiry::KeyExpiry;
use super::row::Row;
use crate::args::ImportArgs;
use crate::element;
use crate::error::{Error, Result};
use crate::output::note;

/// Rows that pass from the thread that reads them at once.
const CHUNK_ROWS: usize = 256;
const CHUNK_BYTES: usize = 1 << 20;

const NOT_READ: &str = "the rest of the input is not read; correct it, and retry the command";
const DAMAGED: &str = "nothing was written; get a sound copy, which passes `gzip -t`";

pub(super) struct Input {
    /// The name in messages.
    pub(super) name: String,
    pub(super) keyspace: String,
    pub(super) format: Format,
    /// What must precede the texts of rows to make a file of them.
    pub(super) header: Bytes,
    pub(super) duplicates: Duplicates,
    /// The cause for which the rows have ended before the input has.
    pub(super) failure: Option<Error>,
    key_expiry: KeyExpiry,
    messages: mpsc::Receiver<Message>,
}

enum Message {
    Rows {
        rows: Vec<dynamokv_rows::Row>,
        are_last: bool,
    },
    End {
        warnings: Vec<Warning>,
        failure: Option<dynamokv_rows::Error>,
    },
}

impl Input {
    /// Reads up to the first row.
    pub(super) async fn open(path: &Path, args: &ImportArgs) -> Result<Self> {
        let (name, file) = open(path)?;
        let mut options = args.options();
        options.quoted_bytes_max = Some(ROW_BYTES_MAX);
        let has_delimiter = options.delimiter.is_some();

        let text = begin(&name, move || Ok(gzip::unpacked(file)?)).await?;
        let reader = begin(&name, move || Reader::new(text, &options)).await?;
        if reader.skipped_lines() > 0 {
            note(&format!(
                "warning: {name}: lines above the header are left out: {}",
                reader.skipped_lines()
            ));
        }
        if has_delimiter && reader.format() != Format::Csv {
            note(&format!(
                "warning: {name}: --delimiter has no effect on JSON Lines"
            ));
        }

        let (sender, messages) = mpsc::channel(2);
        let input = Self {
            name,
            keyspace: args.keyspace.as_deref().unwrap_or("default").to_owned(),
            format: reader.format(),
            header: reader.header(),
            duplicates: Duplicates::default(),
            failure: None,
            key_expiry: KeyExpiry::default(),
            messages,
        };
        // No blocking task: the program must be able to end while a pipe is silent.
        std::thread::spawn(move || read(reader, &sender));
        Ok(input)
    }

    /// Returns the next rows. After the last, it prints the warnings about the whole input.
    pub(super) async fn next(&mut self) -> Option<Vec<Row>> {
        match self.messages.recv().await {
            Some(Message::Rows { rows, are_last }) => {
                let mut converted = Vec::new();
                for row in rows {
                    let row = self.convert(row);
                    self.key_expiry.pass(row, &mut converted);
                }
                if are_last {
                    converted.extend(self.key_expiry.finish());
                }
                return Some(converted);
            }
            Some(Message::End { warnings, failure }) => {
                for warning in warnings {
                    note(&format!("warning: {}, {warning}", self.name));
                }
                self.duplicates.summarize(&self.name);

                let failure = failure.map(|error| unreadable(&self.name, error));
                self.failure = failure.map(|error| error.with_hint(NOT_READ));
            }
            None => self.failure = Some(Error::Failed(format!("{}: reading failed", self.name))),
        }
        None
    }

    fn convert(&mut self, row: dynamokv_rows::Row) -> Row {
        let record = record_of(&self.keyspace, row.record);
        if let Ok(record) = &record
            && record.sort != LIFETIME_SORT
        {
            self.duplicates.check(&self.name, row.line, record);
        }
        Row {
            line: row.line,
            text: row.text,
            expiry_text: Bytes::new(),
            record,
            key_expires_ms: None,
        }
    }
}

/// Returns the name of the input in messages, and the input.
fn open(path: &Path) -> Result<(String, File)> {
    if path != Path::new("-") {
        let file = File::open(path).map_err(Error::io(path.display()))?;
        return Ok((path.display().to_string(), file));
    } else if io::stdin().is_terminal() {
        return Err(Error::Usage(
            "name a file, or pipe one into the command".to_owned(),
        ));
    }

    // The shell may have opened a file, which can be read twice.
    #[cfg(unix)]
    let input = std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned();
    #[cfg(windows)]
    let input = std::os::windows::io::AsHandle::as_handle(&io::stdin()).try_clone_to_owned();
    let name = "standard input";
    Ok((name.to_owned(), input.map_err(Error::io(name))?.into()))
}

/// Runs a blocking step that precedes the first row.
async fn begin<T: Send + 'static>(
    name: &str,
    step: impl FnOnce() -> Result<T, dynamokv_rows::Error> + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(step).await;
    let done = done.map_err(|error| Error::Failed(error.to_string()))?;
    done.map_err(|error| match is_damage(&error) {
        true => unreadable(name, error).with_hint(DAMAGED),
        false => unreadable(name, error),
    })
}

fn is_damage(error: &dynamokv_rows::Error) -> bool {
    matches!(error, dynamokv_rows::Error::Io(error) if gzip::is_damage(error))
}

/// Passes on the rows up to the first error, for as long as they are taken.
fn read(mut reader: Reader<impl Read>, to: &mpsc::Sender<Message>) -> Option<()> {
    let mut chunk = Vec::new();
    let mut bytes = 0;
    let failure = loop {
        let row = match reader.next() {
            Some(Ok(row)) => row,
            end => break end.and_then(Result::err),
        };
        // A value can be far longer than its row, since it has the names of the header.
        bytes += row.text.len() + row.record.as_ref().map_or(0, value_bytes);
        chunk.push(row);

        if chunk.len() >= CHUNK_ROWS || bytes >= CHUNK_BYTES {
            bytes = 0;
            to.blocking_send(Message::Rows {
                rows: std::mem::take(&mut chunk),
                are_last: false,
            })
            .ok()?;
        }
    };

    // Any row of damaged data may be wrong.
    if failure.as_ref().is_some_and(is_damage) {
        chunk.clear();
    }

    let warnings = reader.warnings().to_vec();
    to.blocking_send(Message::Rows {
        rows: chunk,
        are_last: true,
    })
    .ok()?;
    to.blocking_send(Message::End { warnings, failure }).ok()
}

fn record_of(
    keyspace: &str,
    row: Result<dynamokv_rows::Record, String>,
) -> Result<pb::Record, String> {
    let row = element::into_item(row?)?;
    if value_bytes(&row) + row.key.len() > ROW_BYTES_MAX {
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

fn value_bytes(record: &dynamokv_rows::Record) -> usize {
    record.values.iter().map(|value| value.bytes.len()).sum()
}

fn unreadable(name: &str, error: dynamokv_rows::Error) -> Error {
    match error {
        dynamokv_rows::Error::Io(error) => Error::io(name)(error),
        error => Error::Usage(format!("{name}: {error}")),
    }
}
