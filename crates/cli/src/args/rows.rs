//! Options of export and import.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, ValueEnum, ValueHint};
use dynamokv_rows::{Format, SortNumbers, TimeUnit};

use super::backup::{Owners, rate};
use super::time::ttl;
use super::{KeyBytes, Keyspace};
use crate::node::Connect;
use crate::redis::Url;

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum FileFormat {
    /// JSON Lines: one object per line
    Jsonl,
    /// Comma-separated values, with a header
    Csv,
}

impl From<FileFormat> for Format {
    fn from(format: FileFormat) -> Self {
        match format {
            FileFormat::Jsonl => Self::JsonLines,
            FileFormat::Csv => Self::Csv,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) keyspace: Keyspace,
    /// Export only keys with this prefix, and their items
    #[arg(long)]
    pub(crate) prefix: Option<KeyBytes>,
    /// Export only late keys, which come from nodes that were unreachable when the keyspace was
    /// created
    #[arg(long)]
    pub(crate) late_keys: bool,
    /// The file to write; it appears when it is complete. FILE.gz is compressed [default: standard
    /// output]
    #[arg(long, value_name = "FILE", value_parser = PathBufValueParser::new().try_map(text_file))]
    pub(crate) to: Option<PathBuf>,
    /// Format of the file [default: csv for FILE.csv, tab-separated for FILE.tsv, otherwise jsonl]
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
    /// Maximum rate at which the nodes scan the data, not counting replication; 0 means no limit
    #[arg(long, value_name = "MIB_PER_S", default_value = "0", value_parser = rate)]
    pub(crate) rate: f64,
    #[command(flatten)]
    pub(crate) owners: Owners,
}

impl ExportArgs {
    pub(crate) fn format(&self) -> Format {
        match self.format {
            Some(format) => format.into(),
            None if self.has_ending(&["csv"]) => Format::Csv,
            None => Format::JsonLines,
        }
    }

    /// Returns whether the file's name decides for tabs, in place of [`format`](Self::format).
    pub(crate) fn is_tab_separated(&self) -> bool {
        self.format.is_none() && self.has_ending(&["tsv", "tab"])
    }

    /// Returns whether the file's name promises a compression or a format that no export has.
    pub(crate) fn has_misleading_name(&self) -> bool {
        self.has_ending(&["tgz", "bz2", "xz", "zst", "lz4", "zip", "7z", "tar"])
            || self.has_ending(&["parquet", "avro", "xml", "yaml", "yml", "sql", "rdb"])
    }

    pub(crate) fn is_compressed(&self) -> bool {
        let ending = self.to.as_deref().and_then(Path::extension);
        ending.is_some_and(|ending| ending.eq_ignore_ascii_case("gz"))
    }

    /// Checks the ending that the file has once it is unpacked.
    fn has_ending(&self, endings: &[&str]) -> bool {
        let mut name = self.to.as_deref();
        if self.is_compressed() {
            name = name.and_then(Path::file_stem).map(Path::new);
        }
        let ending = name.and_then(Path::extension);
        ending.is_some_and(|ending| endings.iter().any(|it| ending.eq_ignore_ascii_case(it)))
    }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum ExpiryUnit {
    /// Seconds
    S,
    /// Milliseconds
    Ms,
}

#[derive(Debug, Clone)]
pub(crate) enum ImportSource {
    File(PathBuf),
    Redis(Url),
}

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Keyspace to write into [default: `default`; for Redis, the keyspace of each database]
    #[arg(short, long, value_name = "NAME", env = "DYNAMOKV_KEYSPACE")]
    pub(crate) keyspace: Option<String>,
    /// Files from `dynamokv export`, any CSV or JSON Lines files (with --key), or one Redis server as
    /// `redis[s]://[USER:PASSWORD@]HOST[:PORT][/DATABASE]`; `-` is standard input
    #[arg(
        value_name = "FILE_OR_URL",
        value_hint = ValueHint::AnyPath,
        default_value = "-",
        value_parser = PathBufValueParser::new().try_map(source)
    )]
    pub(crate) sources: Vec<ImportSource>,
    /// The column or field that has the key, such as `id` or `user.id`; the rest of a row becomes a
    /// JSON object
    #[arg(long, value_name = "COLUMN")]
    key: Option<String>,
    /// The column that has the sort key; each row is then an item
    #[arg(long, value_name = "COLUMN", requires = "key")]
    sort: Option<String>,
    /// Pad the numbers in the --sort column with zeros to N digits, so that 9 comes before 10
    #[arg(long, value_name = "N", requires = "sort", value_parser = clap::value_parser!(u8).range(1..=64))]
    sort_digits: Option<u8>,
    /// Keep the numbers in the --sort column as they are written, even if 10 then comes before 9
    #[arg(long, requires = "sort", conflicts_with = "sort_digits")]
    sort_as_text: bool,
    /// The column that is the value, instead of the rest of the row
    #[arg(long, value_name = "COLUMN", requires = "key")]
    value: Option<String>,
    /// The column that says when the value expires, as in 2030-01-31T12:00:00Z, or as a number
    #[arg(long, value_name = "COLUMN", requires = "key")]
    expires: Option<String>,
    /// What the numbers in the --expires column count since 1970
    #[arg(long, value_name = "UNIT", value_enum, requires = "expires")]
    expires_unit: Option<ExpiryUnit>,
    /// TTL for values that have no expiry in the source [default: the keyspace's TTL]
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    pub(crate) ttl: Option<Duration>,
    /// Format of the file [default: detected from its content]
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
    /// Encoding of each file without a byte-order mark, such as windows-1252 or utf-16le [default: utf-8]
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// The character between cells, or `tab` [default: detected from the header]
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    delimiter: Option<u8>,
    /// The names of all columns, for CSV that has no header
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    columns: Vec<String>,
    /// Treat quotes as plain text and each line as one row, as in tab-separated database dumps
    #[arg(long)]
    no_quotes: bool,
    /// Read the whole file, show its first records and the counts, and write nothing. If a node
    /// answers, check the limits of the keyspace too
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// The file for rows or keys that are not imported [default: FILE.rejected.csv or .jsonl]
    #[arg(long, value_name = "FILE")]
    pub(crate) rejects: Option<PathBuf>,
    /// Maximum rate at which records are written; 0 means no limit
    #[arg(long, value_name = "MIB_PER_S", default_value = "0", value_parser = rate)]
    pub(crate) rate: f64,
}

impl ImportArgs {
    pub(crate) fn options(&self) -> dynamokv_rows::Options {
        let mut options = dynamokv_rows::Options::default();
        options.format = self.format.map(Into::into);
        options.delimiter = self.delimiter;
        options.key = self.key.clone();
        options.sort = self.sort.clone();
        options.sort_numbers = match self.sort_digits {
            Some(digits) => SortNumbers::Padded(digits.into()),
            None if self.sort_as_text => SortNumbers::Text,
            None => SortNumbers::Checked,
        };
        options.value = self.value.clone();
        options.expires = self.expires.clone();
        options.expires_unit = self.expires_unit.map(|unit| match unit {
            ExpiryUnit::S => TimeUnit::Seconds,
            ExpiryUnit::Ms => TimeUnit::Milliseconds,
        });
        options.encoding = self.encoding.clone();
        options.columns = self.columns.clone();
        options.no_quotes = self.no_quotes;
        options
    }

    /// Returns the name of a given option that says how to read a file.
    pub(crate) fn option_of_files(&self) -> Option<&'static str> {
        let options = [
            ("key", self.key.is_some()),
            ("format", self.format.is_some()),
            ("encoding", self.encoding.is_some()),
            ("delimiter", self.delimiter.is_some()),
            ("columns", !self.columns.is_empty()),
            ("no-quotes", self.no_quotes),
            ("dry-run", self.dry_run),
        ];
        options
            .into_iter()
            .find_map(|(name, is_given)| is_given.then_some(name))
    }
}

fn source(path: PathBuf) -> Result<ImportSource, &'static str> {
    match path.to_str().filter(|text| text.contains("://")) {
        Some(url) => url.parse().map(ImportSource::Redis),
        None => text_file(path).map(ImportSource::File),
    }
}

fn text_file(path: PathBuf) -> Result<PathBuf, &'static str> {
    let ending = path.extension().unwrap_or_default().to_ascii_lowercase();
    if path.to_string_lossy().contains("://") {
        Err("must be a file on this machine; use a pipe for remote files")
    } else if ["xls", "xlsx", "ods"].iter().any(|known| ending == *known) {
        Err("must be CSV or JSON Lines; use CSV to exchange data with a spreadsheet")
    } else {
        Ok(path)
    }
}

fn delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] => Ok(*byte),
        _ => Err("must be one ASCII character, or `tab`".to_owned()),
    }
}
