//! What operators meet: settings, metrics, reported problems, failing disks and signals.

mod configuration;
mod copied_directories;
mod disk_faults;
mod full_disk;
mod health;
mod monitoring;
#[cfg(unix)]
mod pauses;
#[cfg(unix)]
mod signals;
mod token_expiry;
