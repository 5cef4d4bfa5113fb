//! Limits how many connections of a port may wait in a watch, in all and for each keyspace, so that
//! other requests still find a connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::Uri;
use axum::http::header::CONNECTION;
use axum::response::{IntoResponse, Response};
use dynamokv_api::{Failure, Reason};
use dynamokv_serve::{Error, Limit};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use crate::path;
use crate::problem::Problem;

/// One in so many connections is kept for other requests.
const RESERVED_SHARE: usize = 8;
/// One in so many permits for watches is kept from any one keyspace, so that others can watch.
const OTHER_KEYSPACES_SHARE: usize = 16;

/// Limits the watches of a port, since each occupies a connection that is never idle.
#[derive(Clone)]
pub(crate) struct Waiters {
    all: Limit,
    by_keyspace: Arc<Mutex<BTreeMap<String, Limit>>>,
}

impl Waiters {
    pub(crate) fn new(connections_max: usize) -> Self {
        let max = connections_max - connections_max.div_ceil(RESERVED_SHARE);
        Self {
            all: Limit::new(max, "connections wait in a watch"),
            by_keyspace: Arc::default(),
        }
    }

    fn admit(&self, keyspace: String) -> Result<[OwnedSemaphorePermit; 2], Error> {
        let of_port = self.all.admit(1)?;
        let max = self.all.usage().max;
        let share = max - max / OTHER_KEYSPACES_SHARE;

        let mut by_keyspace = self.by_keyspace.lock();
        // Callers choose the names, so those without watches must not pile up.
        if !by_keyspace.contains_key(&keyspace) {
            by_keyspace.retain(|_, limit| limit.usage().in_use > 0);
        }
        let new = || Limit::new(share, "connections wait in a watch of this keyspace");
        let of_keyspace = by_keyspace.entry(keyspace).or_insert_with(new).admit(1)?;
        Ok([of_port, of_keyspace])
    }

    /// Waits for the answer to a watch, unless the port has no room or the wait is interrupted.
    pub(crate) async fn wait(
        self,
        keyspace: String,
        answer: impl Future<Output = Result<Response, !>>,
        interruption: impl Future<Output = Failure>,
    ) -> Result<Response, !> {
        let _permits = match self.admit(keyspace) {
            Ok(permits) => permits,
            Err(error) => return Ok(refusal(error.into())),
        };

        tokio::select! {
            biased;
            failure = interruption => Ok(Problem::from(failure).into_response()),
            answer = answer => answer,
        }
    }
}

/// Returns the response to a watch beyond the limit. It closes the connection, or callers that
/// retry would occupy the reserved ones.
fn refusal(mut failure: Failure) -> Response {
    failure.reason = Reason::TooManyWatches;
    ([(CONNECTION, "close")], Problem::from(failure)).into_response()
}

/// Returns the keyspace if the path is that of a watch.
pub(crate) fn watched_keyspace(uri: &Uri) -> Option<String> {
    is_watch(uri).then(|| path::keyspace(uri).unwrap_or_default())
}

pub(crate) fn is_watch(uri: &Uri) -> bool {
    uri.path().split('/').nth(4) == Some("watch")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_keyspace_leaves_places_for_others() {
        let waiters = Waiters::new(4_096);
        let fill =
            |name: &str| Vec::from_iter(std::iter::from_fn(|| waiters.admit(name.into()).ok()));

        let taken = [fill("chat"), fill("locks")];
        assert_eq!(taken.map(|places| places.len()), [3_360, 224]);
        assert_eq!(fill("locks").len(), 3_360);
    }
}
