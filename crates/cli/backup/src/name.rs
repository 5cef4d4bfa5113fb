//! The names of backups, which also order them: `TIME-RANDOM`, or `TIME-RANDOM-epochN`.
//!
//! A backup whose time is before that of the last one begins the next *epoch*. So the order holds
//! whatever the clocks say, and even if a manifest cannot be read.

use std::time::{Duration, UNIX_EPOCH};

use crate::Manifest;

/// Length of `20261228T115210Z`.
const TIME_LENGTH: usize = 16;
const EPOCH: &str = "-epoch";

/// The position of a backup among the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Order<'a> {
    epoch: u32,
    time: Option<&'a str>,
    /// Orders backups of the same second, since names have only whole seconds.
    began_ms: u64,
}

pub(crate) fn order<'a>(name: &'a str, manifest: Option<&Manifest>) -> Order<'a> {
    let epoch = name
        .rsplit_once(EPOCH)
        .and_then(|(_, epoch)| epoch.parse().ok());
    Order {
        epoch: epoch.unwrap_or(0),
        time: name.get(..TIME_LENGTH),
        began_ms: manifest.map_or(u64::MAX, |manifest| manifest.began_ms),
    }
}

/// Returns the name of a backup that follows `last`.
pub(crate) fn after(last: Option<Order<'_>>, plan: &Manifest, random: u32) -> String {
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(plan.began_ms));
    let name = format!(
        "{}-{:06x}",
        time.to_string().replace(['-', ':'], ""),
        random >> 8
    );

    let epoch = last.map_or(0, |last| {
        // The new name has no epoch yet, so only the times are compared.
        let is_earlier = order(&name, Some(plan)) < Order { epoch: 0, ..last };
        last.epoch.saturating_add(is_earlier.into())
    });
    match epoch {
        0 => name,
        _ => format!("{name}{EPOCH}{epoch}"),
    }
}

/// Returns whether a directory is named as a backup. Others are neither read nor deleted.
pub(crate) fn is_name(name: &str) -> bool {
    let is_like = |(byte, model): (u8, u8)| byte == model || model == b'0' && byte.is_ascii_digit();
    let model = "00000000T000000Z-";
    name.len() > model.len() && name.bytes().zip(model.bytes()).all(is_like)
}
