//! Tests of reading and writing, through the public API.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod elements;
mod expiries;
mod exports;
mod limits;
mod programs;
mod properties;
mod saved;
mod sort_keys;
mod tier;

use dynamokv_rows::{Format, Options, Reader, Record, Row, Writer};

fn keyed(key: &str) -> Options {
    let mut options = Options::default();
    options.key = Some(key.into());
    options
}

fn read(input: impl std::io::Read, options: &Options) -> Result<Vec<Row>, String> {
    Reader::new(input, options)
        .and_then(Iterator::collect)
        .map_err(|error| error.to_string())
}

fn records(input: &[u8], options: &Options) -> Vec<Record> {
    read(input, options)
        .unwrap()
        .into_iter()
        .map(|row| row.record.unwrap())
        .collect()
}

fn write(records: &[Record], format: Format) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), format).unwrap();
    records
        .iter()
        .for_each(|record| writer.write(record).unwrap());
    writer.finish().unwrap()
}

/// Returns each row as `key=value`, or as `line: cause`.
fn shown(input: impl AsRef<[u8]>, options: &Options) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.into()).unwrap();
    let show = |row: Row| match row.record {
        Ok(record) => format!("{}={}", text(&record.key), text(&record.values[0].bytes)),
        Err(cause) => format!("{}: {cause}", row.line),
    };
    read(input.as_ref(), options)
        .unwrap()
        .into_iter()
        .map(show)
        .collect()
}

#[track_caller]
fn assert_begin(rows: &[String], beginnings: &[&str]) {
    let begin = rows
        .iter()
        .zip(beginnings)
        .all(|(row, start)| row.starts_with(start));
    assert!(begin && rows.len() == beginnings.len(), "{rows:#?}");
}

fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(order).collect()
}
