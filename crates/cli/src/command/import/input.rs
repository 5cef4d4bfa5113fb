//! Reads one file or pipe of an import as records, and warns of what may be misread.
//!
//! A thread parses the rows with `dynamokv_rows`, and sends them in chunks to the task that writes
//! them.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use dynamokv::storage::crdt::LIFETIME_SORT;
use dynamokv_rows::{Expiry, Format, Options, Reader, Warning};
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

/// Limit of the rows that the reading thread sends in one message.
const CHUNK_ROWS: usize = 256;
const CHUNK_BYTES: usize = 1 << 20;

const NOT_READ: &str = "the rest of the input is not read; correct it, and retry the command";
const DAMAGED: &str = "nothing was written; get a sound copy, which passes `gzip -t`";
const NOT_PADDED: &str = "if rows were written, their sort keys are not padded: delete them before you use --sort-digits";

pub(super) struct Input {
    /// The name in messages.
    pub(super) name: String,
    pub(super) path: PathBuf,
    keyspace: String,
    pub(super) format: Format,
    /// What must precede the texts of rows to make a file of them.
    pub(super) header: Bytes,
    pub(super) history: History,
    /// The cause for which the rows have ended before the input has.
    pub(super) failure: Option<Error>,
    key_expiry: KeyExpiry,
    messages: mpsc::Receiver<Message>,
}

/// What an input takes over from those before it, so that all read like one.
#[derive(Default)]
pub(super) struct History {
    options: Options,
    pub(super) duplicates: Duplicates,
}

impl History {
    pub(super) fn new(args: &ImportArgs) -> Self {
        let mut options = args.options();
        options.quoted_bytes_max = Some(ROW_BYTES_MAX);
        Self {
            options,
            duplicates: Duplicates::default(),
        }
    }
}

enum Message {
    Rows {
        rows: Vec<dynamokv_rows::Row>,
        are_last: bool,
    },
    End {
        warnings: Vec<Warning>,
        options: Box<Options>,
        failure: Option<dynamokv_rows::Error>,
    },
}

impl Input {
    /// Reads up to the first row. Takes the history, unless that fails.
    pub(super) async fn open(path: &Path, keyspace: &str, history: &mut History) -> Result<Self> {
        let (name, file) = open(path)?;
        let options = history.options.clone();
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
            path: path.to_owned(),
            keyspace: keyspace.to_owned(),
            format: reader.format(),
            header: reader.header(),
            history: std::mem::take(history),
            failure: None,
            key_expiry: KeyExpiry::default(),
            messages,
        };
        // A plain thread, since the runtime would wait for a blocking task at its end. The program
        // must be able to end while a pipe is silent.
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
            Some(Message::End {
                warnings,
                options,
                failure,
            }) => {
                for warning in warnings {
                    note(&format!("warning: {}, {warning}", self.name));
                }
                self.history.options = *options;

                self.failure = failure.map(|error| {
                    let hint = if is_misordered(&error) {
                        NOT_PADDED
                    } else {
                        NOT_READ
                    };
                    unreadable(&self.name, error).with_hint(hint)
                });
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
            self.history.duplicates.check(&self.name, row.line, record);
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

    // Standard input is taken as a `File`. If the shell has opened a file for it, `gzip` can then
    // read that twice without a copy.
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

fn is_misordered(error: &dynamokv_rows::Error) -> bool {
    matches!(error, dynamokv_rows::Error::SortOrder { .. })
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

    // These rows are not written. Any row of damaged data may be wrong, and a retry with
    // `--sort-digits` would give each row another sort key.
    if failure
        .as_ref()
        .is_some_and(|error| is_damage(error) || is_misordered(error))
    {
        chunk.clear();
    }

    let end = Message::End {
        warnings: reader.warnings().to_vec(),
        options: reader.options().clone().into(),
        failure,
    };
    to.blocking_send(Message::Rows {
        rows: chunk,
        are_last: true,
    })
    .ok()?;
    to.blocking_send(end).ok()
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
        // In a record, 0 means never, so a real time is at least 1.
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
