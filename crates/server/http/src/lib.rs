#![doc = include_str!("../README.md")]

mod accept;
mod activity;
mod admin;
mod api;
mod backend;
mod batch;
mod body;
mod codec;
mod condition;
mod context;
mod crdt;
mod cursor;
mod etag;
mod flag;
mod items;
mod key;
mod keys;
mod keyspace;
mod listed;
mod notes;
mod path;
mod post;
mod prefer;
mod problem;
mod query;
mod refusal;
mod request_ids;
mod retry;
#[cfg(test)]
mod schemas;
mod serve;
mod siblings;
mod site;
mod stream;
mod unread_body;
mod unsupported;
mod watch;

pub use admin::{AdminTarget, operators, probes};
pub use api::{Limits, key_routes, openapi};
pub use context::CONTEXT_HEADER;
pub use serve::Server;
pub use site::Site;

pub use axum::Router;
pub use dynamokv_serve::AllowedHosts;
pub use dynamokv_serve::metrics::{Buckets, Label, MethodRequests, Metric, Page, Requests};
