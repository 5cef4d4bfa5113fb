//! Acceptors and rounds of linearizable registers, without a network or a disk.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod acceptor;
mod batches;
mod interleavings;
mod owners;
mod restore;
mod rounds;
mod splices;
mod tier;
