//! The metadata of a response, such as whether its read was degraded. It is sent as headers, or as
//! fields in a batch.

use std::ops::Not;

use axum::http::HeaderValue;
use axum::response::Response;
use dynamokv_api::{Deleted, Values};
use serde::Serialize;

/// The fields of the same names in [`Values`].
#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Notes {
    /// Present if too few replicas answered the read, so that the others may have later values.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) degraded: bool,
    /// Present if the last writer wins in the keyspace.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) last_writer: bool,
    /// The clock of the cluster in milliseconds since the Unix epoch, for `dynamokv-deadline-ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) clock_ms: Option<u64>,
    /// After a delete with `replace`: the types of the other data that stays under the key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) remains: Vec<&'static str>,
}

impl Notes {
    pub(crate) fn of(reply: &Values) -> Self {
        Self {
            degraded: reply.degraded,
            last_writer: reply.last_writer,
            clock_ms: reply.clock_ms,
            remains: reply.remains.iter().map(|kind| kind.name()).collect(),
        }
    }

    pub(crate) fn of_deleted(deleted: &Deleted) -> Self {
        Self {
            degraded: deleted.degraded,
            clock_ms: deleted.clock_ms,
            ..Self::default()
        }
    }

    pub(crate) fn add_to(self, mut response: Response) -> Response {
        let headers = response.headers_mut();
        if self.degraded {
            headers.insert("dynamokv-degraded", HeaderValue::from_static("true"));
        }
        if self.last_writer {
            headers.insert("dynamokv-last-writer", HeaderValue::from_static("true"));
        }
        if let Some(clock_ms) = self.clock_ms {
            headers.insert("dynamokv-clock-ms", clock_ms.into());
        }
        if !self.remains.is_empty()
            && let Ok(names) = self.remains.join(", ").try_into()
        {
            headers.insert("dynamokv-remains", names);
        }
        response
    }
}
