//! `dynamokv import --dry-run`: shows what an import would make of its files. It writes nothing. If
//! no node answers, the limits of the keyspace are not checked.

use std::path::Path;

use dynamokv_rpc::pb::RecordValue;

use super::NAMED_MAX;
use super::inputs::Inputs;
use super::limits::Limits;
use super::row::Row;
use crate::args::ImportArgs;
use crate::bulk::Progress;
use crate::command::{now_ms, printed};
use crate::error::{Error, Result};
use crate::output::{Screen, note};
use crate::view::ImportPreview;

pub(super) async fn show(paths: &[&Path], args: &ImportArgs, screen: &Screen) -> Result<()> {
    let keyspace = super::keyspace(args);
    let mut inputs = Inputs::open(paths, keyspace, args).await?;

    let mut preview = ImportPreview::new(keyspace);
    let limits = Limits::fetch(args, keyspace).await;
    preview.unchecked = limits.as_ref().err().map(ToString::to_string);
    let limits = limits.unwrap_or_default();

    let now_ms = now_ms()?;
    let progress = Progress::new("reading", screen);
    while let Some(input) = inputs.next().await {
        while let Some(rows) = input.next().await {
            progress.advance(rows.len(), None);
            for row in rows {
                count(&mut preview, &input.name, row, &limits, now_ms);
            }
        }
    }
    drop(progress);

    let (duplicates, failure) = inputs.finish();
    preview.records.duplicates = duplicates;
    printed(screen.show(&preview))?;
    match (failure, preview.records.rejected) {
        (Some(failure), _) => Err(failure),
        (None, 0) => Ok(()),
        (None, rejected) => {
            let message = format!("rows that would not be imported: {rejected}");
            Err(Error::Usage(message).with_hint("correct the lines that the warnings name"))
        }
    }
}

/// Adds a row to the preview as valid, expired or rejected.
fn count(preview: &mut ImportPreview, input: &str, row: Row, limits: &Limits, now_ms: u64) {
    // An expiry of 0 means never.
    let past = 1..=now_ms;
    let has_expired = |value: &RecordValue| value.expires_ms.is_some_and(|ms| past.contains(&ms));
    let has_key_expired = row.key_expires_ms.is_some_and(|ms| past.contains(&ms));
    let checked = row.record.and_then(|mut record| {
        record
            .values
            .retain(|value| !has_key_expired && !has_expired(value));
        limits.check(&record, now_ms).map(|()| record)
    });

    match checked {
        Ok(record) if record.values.is_empty() => preview.records.expired += 1,
        Ok(record) => preview.add(row.line, &record),
        Err(cause) => {
            preview.records.rejected += 1;
            if preview.records.rejected <= NAMED_MAX {
                note(&format!("warning: {input}, line {}: {cause}", row.line));
            }
        }
    }
}
