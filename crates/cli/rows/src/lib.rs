#![doc = include_str!("../README.md")]

mod cell;
mod columns;
mod csv;
mod decoder;
mod element;
mod element_csv;
mod error;
mod expiry;
mod header;
mod json;
mod limits;
mod options;
mod other_formats;
mod own_csv;
mod own_json;
mod reader;
mod record;
mod sort_numbers;
mod source;
mod split;
mod warning;
mod writer;

pub use element::{Element, Kind};
pub use error::Error;
pub use options::{Format, Options, TimeUnit};
pub use reader::Reader;
pub use record::{Expiry, Record, Row, Value};
pub use sort_numbers::SortNumbers;
pub use warning::Warning;
pub use writer::Writer;

/// The byte-order mark, by which a spreadsheet recognises UTF-8.
const BOM: &str = "\u{feff}";
