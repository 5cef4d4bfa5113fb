//! Warns of the rows of an import that have the key and sort key of an earlier row, and so replace
//! it.

use std::collections::HashSet;
use std::hash::BuildHasher;

use dynamokv_rpc::pb::Record;

use super::{KEY_CHARACTERS_SHOWN, NAMED_MAX};
use crate::content::Content;
use crate::element;
use crate::output::note;

/// The hashes of so many keys fill a table of 36 MiB.
const KEYS_MAX: usize = 3_500_000;

#[derive(Default)]
pub(super) struct Duplicates {
    /// Hashes stand for the keys, since a collision costs only a needless warning.
    seen: HashSet<u64>,
    /// The file and line of the first key that did not fit into `seen`.
    full_from: Option<String>,
    pub(super) count: u64,
}

impl Duplicates {
    pub(super) fn check(&mut self, input: &str, line: u64, record: &Record) {
        let hash = self.seen.hasher().hash_one((&record.key, &record.sort));
        if self.seen.contains(&hash) {
            self.count += 1;
            if self.count <= NAMED_MAX {
                let key = name_of(record);
                note(&format!(
                    "warning: {input}, line {line}: duplicate {key}; the row replaces an earlier one"
                ));
            }
        } else if self.seen.len() < KEYS_MAX {
            self.seen.insert(hash);
        } else {
            self.full_from
                .get_or_insert_with(|| format!("{input}, line {line}"));
        }
    }

    /// Warns of the duplicates that were not named.
    pub(super) fn summarize(&self) {
        if self.count > NAMED_MAX {
            note(&format!(
                "warning: {} rows replace an earlier one; to keep each as an item, pass \
                 --sort with a column that tells them apart",
                self.count
            ));
        }
        if let Some(place) = &self.full_from {
            note(&format!(
                "warning: {place}: from here on, duplicates are detected only for the first \
                 {KEYS_MAX} keys"
            ));
        }
    }
}

fn name_of(record: &Record) -> String {
    let text = |bytes| Content::of(bytes).abridged(KEY_CHARACTERS_SHOWN);
    let key = format!("key \"{}\"", text(&record.key));
    if record.sort.is_empty() {
        return key;
    }
    if let Some(element) = element::describe(&record.sort) {
        return format!(
            "{} of {key}",
            Content::Text(element).abridged(KEY_CHARACTERS_SHOWN)
        );
    }
    format!("item \"{}\" of {key}", text(&record.sort))
}
