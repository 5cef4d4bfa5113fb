//! Backups in a directory, with a map in place of a cluster.
#![allow(clippy::unwrap_used)]

mod files;
mod map;
mod model;
mod tier;
