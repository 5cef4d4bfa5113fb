//! Compares the crate with simple oracles: sets of dots, and full causal histories.
#![allow(clippy::unwrap_used, clippy::expect_used)]

#[cfg(feature = "serde")]
mod actors;
#[cfg(feature = "serde")]
mod changes;
mod clients;
mod clocks;
mod cluster;
mod encodings;
mod epochs;
mod forgetting;
mod histories;
mod oracle;
#[cfg(feature = "serde")]
mod serde_forms;
mod small_cases;
mod tier;
mod world;
