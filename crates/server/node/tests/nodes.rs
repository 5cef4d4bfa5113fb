//! Nodes in this process. They are one test program, so that the node is linked once.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cluster;
mod embedded;
mod membership;
mod operations;
mod security;
mod virtual_time;
