//! `dynamokv export`: writes the keys of a keyspace to a file or a pipe, in a format of
//! `dynamokv_rows`.
//!
//! A file grows under a temporary name, as a *partial* file, and is renamed at the end. A *gap* is
//! a partition of which too few replicas have answered.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use dynamokv::api::KeyspaceSettings;
use dynamokv::objects::crdt::element_of;
use dynamokv::ring::Token;
use dynamokv::storage::crdt::LIFETIME_SORT;
use dynamokv_backup::Gaps;
use dynamokv_rows::{Expiry, Format, Record, Value, Writer};
use dynamokv_rpc::pb;
use dynamokv_security::durable::sync_name;
use flate2::Compression;
use flate2::write::GzEncoder;
use tokio::sync::mpsc;

use super::console::stop_signal;
use super::{late_keys, printed};
use crate::args::ExportArgs;
use crate::bulk::{Nodes, Pace, Pages, Progress, check_empty_keyspace};
use crate::error::{Error, Result};
use crate::output::{Destination, Screen, note};
use crate::view::{Exported, counted};
use crate::{element, escape};

pub(super) async fn export(args: &ExportArgs, screen: &Screen) -> Result<()> {
    let path = args.to.as_deref().filter(|path| *path != Path::new("-"));
    let Some(partial) = path.and_then(Partial::beside) else {
        return export_to(path, None, args, screen).await;
    };

    // The default action of a signal would leave the partial file.
    let mut stop = stop_signal()?;
    tokio::select! {
        result = export_to(path, Some(partial), args, screen) => result,
        _ = stop.received() => {
            let message = "the export was interrupted, and no file was written or replaced";
            Err(Error::NotDone(message.to_owned()).with_hint("retry the command"))
        }
    }
}

async fn export_to(
    path: Option<&Path>,
    partial: Option<Partial>,
    args: &ExportArgs,
    screen: &Screen,
) -> Result<()> {
    let nodes = Nodes::connect(&args.connect, screen).await?;

    let name = path.map_or("standard output".to_owned(), |path| {
        path.display().to_string()
    });
    if args.has_misleading_name() {
        let format = match args.format() {
            Format::Csv => "CSV",
            _ => "JSON Lines",
        };
        note(&format!(
            "warning: {name} gets {format}, in spite of its name; use FILE.csv.gz or FILE.jsonl.gz \
             to compress it, or convert it in a pipe"
        ));
    }

    let out = match partial.as_ref().map(|partial| &*partial.0).or(path) {
        Some(path) => output(create_private(path).map_err(Error::io(&name))?),
        None => output(io::stdout()),
    };

    // The next page is read while this one is written.
    let (pages, received) = mpsc::channel(1);
    let writing = tokio::task::spawn_blocking(writer(args, out, received));

    let shows_progress = path.is_some() || Destination::of_output() != Destination::Terminal;
    let progress = shows_progress.then(|| Progress::new("exporting", screen));
    let read = read(args, &nodes, pages, progress).await;
    let written = writing
        .await
        .map_err(|error| Error::Failed(error.to_string()))?;
    let records = written.map_err(Error::io(&name))?;
    let lacking = read.map_err(|error| args.owners.advise(error, "then retry the command"))?;

    let keyspace = args.keyspace.name.clone();
    if records == 0 && args.prefix.is_none() {
        let name = KeyspaceSettings::name_of(&keyspace);
        let settings = nodes.settings().await?;
        let is_created = |setting: &pb::ClusterSetting| setting.set && setting.name == name;
        check_empty_keyspace(&keyspace, settings.settings.iter().any(is_created))?;
    }

    if let Some((partial, path)) = partial.zip(path) {
        partial.complete(path).map_err(Error::io(&name))?;
    }

    if records == 0 {
        let keys = if args.late_keys { "late keys" } else { "keys" };
        let which = if args.prefix.is_some() {
            " with this prefix"
        } else {
            ""
        };
        note(&format!(
            "warning: keyspace {keyspace:?} has no {keys}{which}"
        ));
    }
    if path.is_some() {
        printed(screen.show(&Exported {
            keyspace,
            file: name,
            records,
        }))?;
    }

    lacking.check()
}

/// Protects a terminal from the control characters that JSON allows. CSV has them as base64.
fn output(out: impl Write + IsTerminal + Send + 'static) -> Box<dyn Write + Send> {
    match out.is_terminal() {
        true => Box::new(escape::Json(out)),
        false => Box::new(out),
    }
}

/// What the pages of an export lack.
#[derive(Default)]
struct Lacking {
    damaged_keys: usize,
    gaps: Gaps,
}

impl Lacking {
    fn check(self) -> Result<()> {
        let Self { damaged_keys, gaps } = self;
        if !gaps.is_empty() {
            return Err(
                Error::Failed(format!("the export is incomplete: it {gaps}"))
                    .with_hint("export again when the missing nodes are back or removed"),
            );
        }
        if damaged_keys > 0 {
            let keys = counted(damaged_keys as u64, "key is", "keys are");
            let message = format!("{keys} damaged, and missing in the export");
            return Err(Error::Failed(message).with_hint(
                "write or delete the keys that the warnings name, or restore them from a backup",
            ));
        }
        Ok(())
    }
}

/// Reads the keyspace, and sends its pages to the writer until that stops taking them.
async fn read(
    args: &ExportArgs,
    nodes: &Nodes,
    to: mpsc::Sender<Vec<pb::Record>>,
    progress: Option<Progress>,
) -> Result<Lacking> {
    let keyspace = if args.late_keys {
        late_keys::name_of(&args.keyspace.name)
    } else {
        args.keyspace.name.clone()
    };
    let request = pb::ReadRecordsRequest {
        keyspaces: vec![keyspace],
        prefix: args.prefix.clone().unwrap_or_default().into(),
        r: args.owners.quorum,
        ..pb::ReadRecordsRequest::default()
    };
    let pages = Pages::new(nodes, Pace::new(args.rate));
    let mut cursor = Bytes::new();
    let mut near = 0;
    let mut lacking = Lacking::default();
    loop {
        let mut page = pages.read(&request, cursor, Some(Token(near))).await?;
        cursor = page.next;
        near = page.next_token;
        lacking.gaps.take_from(&mut page.lost);
        lacking.damaged_keys += page.lost.len();
        if let Some(progress) = &progress {
            // Pages follow the ring, so the position on it is the share that is done.
            progress.advance(page.records.len(), Some(near as f64 / u64::MAX as f64));
        }
        if to.send(page.records).await.is_err() || cursor.is_empty() {
            return Ok(lacking);
        }
    }
}

/// Returns the blocking work that writes the pages as the options say.
fn writer(
    args: &ExportArgs,
    mut out: Box<dyn Write + Send>,
    pages: mpsc::Receiver<Vec<pb::Record>>,
) -> impl FnOnce() -> io::Result<u64> + use<> {
    let format = args.format();
    let is_tab_separated = args.is_tab_separated();
    let write_text = move |out: &mut dyn Write| match is_tab_separated {
        true => write(Writer::tab_separated(out)?, pages),
        false => write(Writer::new(out, format)?, pages),
    };

    let is_compressed = args.is_compressed();
    move || {
        if !is_compressed {
            return write_text(&mut out);
        }
        let mut encoder = GzEncoder::new(out, Compression::default());
        let records = write_text(&mut encoder)?;
        encoder.finish().map(|_| records)
    }
}

/// Returns the number of records that have a value.
fn write(
    mut writer: Writer<impl Write>,
    mut pages: mpsc::Receiver<Vec<pb::Record>>,
) -> io::Result<u64> {
    let mut count = 0;
    let mut expiry = None;
    while let Some(page) = pages.blocking_recv() {
        for record in page.into_iter().filter(|record| !record.values.is_empty()) {
            if record.sort == LIFETIME_SORT {
                expiry = Some(record);
                continue;
            }

            // The expiry of a key is written only if an element follows.
            if let Some(expiry) = expiry.take()
                && expiry.key == record.key
                && element_of(&record.sort).is_some()
            {
                writer.write(&row_of(expiry))?;
            }
            writer.write(&row_of(record))?;
            count += 1;
        }
    }
    writer.finish().map(|_| count)
}

fn row_of(record: pb::Record) -> Record {
    let value_of = |stored: pb::RecordValue| {
        let mut value = Value::default();
        value.bytes = stored.value;
        value.content_type = stored.content_type;
        value.expiry = stored
            .expires_ms
            .filter(|ms| *ms > 0)
            .map_or(Expiry::Never, Expiry::At);
        value
    };
    let mut row = Record::default();
    row.key = record.key;
    row.sort = Some(record.sort).filter(|sort| !sort.is_empty());
    row.values = record.values.into_iter().map(value_of).collect();
    element::from_item(row)
}

/// The file in which an export grows, so that one that fails never passes for complete. Dropping
/// this deletes it.
struct Partial(PathBuf);

impl Partial {
    /// Returns `None` for a device, a pipe or a link, which must not be replaced.
    fn beside(path: &Path) -> Option<Self> {
        let mut partial = path.as_os_str().to_owned();
        partial.push(format!(".{}.partial", std::process::id()));
        let is_special = fs::symlink_metadata(path).is_ok_and(|found| !found.is_file());
        (!is_special).then(|| Self(partial.into()))
    }

    fn complete(self, path: &Path) -> io::Result<()> {
        let file = File::open(&self.0)?;
        if let Ok(replaced) = fs::metadata(path) {
            #[cfg(unix)]
            {
                use std::os::unix::fs::{MetadataExt, fchown};

                // The mode refers to the owner and the group. They are set separately: only root
                // may set the owner, but a member of the group may set that.
                let _ = fchown(&file, None, Some(replaced.gid()));
                let _ = fchown(&file, Some(replaced.uid()), None);
            }
            // Some file systems have no modes, and refuse this.
            let _ = file.set_permissions(replaced.permissions());
        }
        file.sync_all()?;
        fs::rename(&self.0, path)?;
        sync_name(path)
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        // A complete one has been renamed.
        let _ = fs::remove_file(&self.0);
    }
}

/// Like [`File::create`], but only the owner can read a new file.
pub(super) fn create_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true).create(true).truncate(true).open(path)
}
