//! The output of `dynamokv import --dry-run`: the first records, and how many rows would be
//! imported or rejected.

use dynamokv_rpc::pb::Record;
use serde::Serialize;

use super::counted;
use crate::content::Content;
use crate::element::shown_sort;
use crate::output::{Ink, Tone, View, lines};

const RECORDS_SHOWN: usize = 10;
const CELL_CHARACTERS_SHOWN: usize = 200;

#[derive(Debug, Serialize)]
pub(crate) struct ImportPreview {
    keyspace: String,
    first: Vec<ShownRecord>,
    pub(crate) records: Counts,
    /// Why the limits of the keyspace are not checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unchecked: Option<String>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Counts {
    valid: u64,
    pub(crate) expired: u64,
    pub(crate) rejected: u64,
    /// Those of the valid and expired ones whose key an earlier row has.
    pub(crate) duplicates: u64,
}

#[derive(Debug, Serialize)]
struct ShownRecord {
    line: u64,
    key: Content,
    sort: Option<Content>,
    values: Vec<Content>,
}

impl ImportPreview {
    pub(crate) fn new(keyspace: &str) -> Self {
        Self {
            keyspace: keyspace.to_owned(),
            first: Vec::new(),
            records: Counts::default(),
            unchecked: None,
        }
    }

    /// Counts a valid record, and keeps it if it is among the first.
    pub(crate) fn add(&mut self, line: u64, record: &Record) {
        self.records.valid += 1;
        if self.first.len() < RECORDS_SHOWN {
            self.first.push(ShownRecord {
                line,
                key: Content::of(&record.key),
                sort: (!record.sort.is_empty()).then(|| shown_sort(&record.sort)),
                values: record
                    .values
                    .iter()
                    .map(|it| Content::of(&it.value))
                    .collect(),
            });
        }
    }

    #[cfg(test)]
    pub(super) fn example() -> Self {
        let value = dynamokv_rpc::pb::RecordValue {
            value: r#"{"name":"Ada"}"#.into(),
            ..Default::default()
        };
        let record = Record {
            key: "7".into(),
            values: vec![value],
            ..Record::default()
        };

        let mut preview = Self::new("customers");
        preview.add(2, &record);
        preview
    }
}

impl View for ImportPreview {
    fn human(&self, ink: Ink) -> String {
        let text = |content: &Content| content.abridged(CELL_CHARACTERS_SHOWN);
        let mut table = ink.table(&["LINE", "KEY", "SORT", "VALUE"]);
        for record in &self.first {
            for value in &record.values {
                let sort = record.sort.as_ref().map(text).unwrap_or_default();
                let cells = [
                    record.line.to_string(),
                    text(&record.key),
                    sort,
                    text(value),
                ];
                table.add_row(cells.map(|cell| ink.cell(Tone::Plain, cell)));
            }
        }

        let unchecked = match &self.unchecked {
            Some(cause) => format!("the limits of the cluster were not checked: {cause}"),
            None => {
                "roles, quotas and the nodes' own `value-bytes-max` were not checked".to_owned()
            }
        };
        format!(
            "{}\nwould import into {}: {}, {} with a duplicate key; {} expired, {} rejected\n\
             nothing was written, and {unchecked}\n",
            lines(table),
            self.keyspace,
            counted(self.records.valid, "record", "records"),
            self.records.duplicates,
            self.records.expired,
            self.records.rejected,
        )
    }
}
