//! The state machines of reads, writes and scans, under every order of their answers.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod breakers;
mod degraded_interleavings;
#[cfg(feature = "storage")]
mod get_interleavings;
mod put_during_change;
mod put_interleavings;
mod scan_interleavings;
mod survival;
mod tier;
mod zone_interleavings;
