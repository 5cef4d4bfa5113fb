//! The service `Store` and its use by the client, over a fake last-writer keyspace.
#![allow(clippy::unwrap_used)]

mod behind;
mod deadlines;
mod direct;
mod grpc;
mod keyspace;
mod together;
