//! The messages and clients of the services `Store`, `Kv`, `Items`, `Records` and `Admin`, and the
//! traits of their servers with the feature `server`.
//!
//! Generated from `proto/dynamokv/v1`, which is the reference; the comments are copied from there.

#![allow(clippy::all, clippy::pedantic, missing_docs, unreachable_pub)]

include!("generated.rs");
