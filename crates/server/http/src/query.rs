//! Parses the options in the query of a request, and defines `mode`, which most routes take.

use axum::extract::Query;
use axum::http::Uri;
use dynamokv_api::QuorumMode;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::problem::Problem;

pub(crate) fn query<T: DeserializeOwned>(uri: &Uri) -> Result<T, Problem> {
    match Query::try_from_uri(uri) {
        Ok(Query(options)) => Ok(options),
        Err(rejection) => Err(Problem::bad_request(rejection.body_text())),
    }
}

/// Which replicas count towards the quorum.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    /// Fallbacks for unreachable replicas count too.
    #[default]
    Sloppy,
    /// Only the replicas of the key.
    Strict,
}

impl From<Mode> for QuorumMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Sloppy => Self::Sloppy,
            Mode::Strict => Self::Strict,
        }
    }
}
