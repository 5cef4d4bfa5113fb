//! The route `PUT /v1/keyspaces/{keyspace}`, which creates a keyspace with the settings in its
//! body.

use std::num::NonZeroU64;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::http::Uri;
use dynamokv_api::{Creation, ErrorKind, Failure, KeyspaceSettings, Values};
use dynamokv_serve::Purpose;
use serde::{Deserialize, Serialize};

use crate::backend::Backend;
use crate::problem::Problem;
use crate::query::query;
use crate::{batch, path};

/// The settings of a new keyspace.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "an object with settings")]
pub(crate) struct NewKeyspace {
    kind: Option<KeyspaceKind>,
    /// The default TTL of values, in seconds.
    ttl_s: Option<NonZeroU64>,
    /// The longest TTL that a write may have, in seconds.
    ttl_max_s: Option<NonZeroU64>,
    /// The seconds for which a counter, set or map outlives its last write.
    crdt_ttl_s: Option<NonZeroU64>,
    /// Quota of keys and items.
    keys_max: Option<NonZeroU64>,
    /// Quota of the bytes of all keys and values, in one copy.
    bytes_max: Option<NonZeroU64>,
    /// Quota of requests a second, for all nodes together.
    requests_per_second: Option<NonZeroU64>,
}

/// What happens to concurrent writes; `siblings` by default.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
enum KeyspaceKind {
    /// All are kept.
    Siblings,
    /// The latest is kept.
    LastWriter,
    /// A majority of the replicas orders them.
    Linearizable,
}

/// A keyspace that exists with the settings of the request.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct CreatedKeyspace {
    /// Its name.
    keyspace: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    timeout_ms: Option<u32>,
}

pub(crate) async fn create_keyspace(
    backend: Backend,
    uri: Uri,
    body: Body,
) -> Result<Json<CreatedKeyspace>, Problem> {
    let options: Options = query(&uri)?;
    let keyspace = path::keyspace(&uri)?;

    // The body counts against the memory budget until this is dropped.
    let mut charge = backend.charge(Purpose::Request);
    let body = batch::read_json(&backend, &uri, body, "a request", &mut charge).await?;
    let Json(new) = match body.is_empty() {
        true => Json(NewKeyspace::default()),
        false => Json::from_bytes(&body).map_err(|error| Failure::malformed(error.body_text()))?,
    };

    let mut request = Creation::new(new.settings()).request(&keyspace);
    request.timeout = options
        .timeout_ms
        .map(|ms| Duration::from_millis(ms.into()));

    match backend.send::<Values>(request).await {
        Ok(_) => Ok(Json(CreatedKeyspace { keyspace })),
        // A creation travels as a read, whose failure says "not applied". But an attempt of a
        // gateway that got no answer may have created the keyspace, so the outcome is unknown.
        Err(failure) if failure.kind == ErrorKind::NotApplied => Err(failure.into_unknown().into()),
        Err(failure) => Err(failure.into()),
    }
}

impl NewKeyspace {
    fn settings(&self) -> KeyspaceSettings {
        let mut settings = KeyspaceSettings::default();
        settings.last_writer = self.kind == Some(KeyspaceKind::LastWriter);
        settings.linearizable = self.kind == Some(KeyspaceKind::Linearizable);

        settings.ttl_s = self.ttl_s.map(NonZeroU64::get);
        settings.ttl_max_s = self.ttl_max_s;
        settings.crdt_ttl_s = self.crdt_ttl_s.map(NonZeroU64::get);

        settings.keys_max = self.keys_max;
        settings.bytes_max = self.bytes_max;
        settings.requests_per_second = self.requests_per_second;
        settings
    }
}
