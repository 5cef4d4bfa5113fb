//! What operators meet: settings, metrics, reported problems, failing disks and signals.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod configuration;
mod disk_faults;
mod full_disk;
mod health;
mod monitoring;
#[cfg(unix)]
mod pauses;
#[cfg(unix)]
mod signals;
mod token_expiry;

use dynamokv_testkit as support;
