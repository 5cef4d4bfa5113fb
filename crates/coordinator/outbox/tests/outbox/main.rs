//! The outbox through its public API, in virtual time.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod batches;
mod deliver;
mod encoding;
mod file;
mod flaws;
mod oracle;
mod promises;
mod stores;
mod support;
mod tier;
