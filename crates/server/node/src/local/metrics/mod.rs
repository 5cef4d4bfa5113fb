//! Names and descriptions of the Prometheus metrics, and the counters of requests. All other values
//! are read from the parts of the node when a [`scrape`](crate::services::scrape) asks for them.

pub(crate) mod catalogue;
mod hottest;
mod requests;
mod traffic;

pub(crate) use self::requests::Requests;
pub(crate) use self::traffic::{Counts, Label};
