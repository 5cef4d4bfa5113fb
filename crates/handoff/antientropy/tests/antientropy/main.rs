//! Merkle trees, and the exchanges that compare them.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod exchange;
mod serde;
mod tier;
mod trees;
