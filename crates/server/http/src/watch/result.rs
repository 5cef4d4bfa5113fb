//! The JSON response to a watch: the new state if there was a change, and the token for the next
//! watch.

use dynamokv_api::{Failure, Response, Watched};
use serde::Serialize;

use super::WatchType;
use crate::batch::outcome::Outcome;
use crate::crdt::result::CrdtResult;
use crate::items::ItemPage;
use crate::problem::Problem;
use crate::{context, crdt, items};

/// The end of a wait. After a change it has the new state, as one of `key`, `range` and `crdt`.
#[derive(Default, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct WatchResult {
    /// Whether the state differs from what the token of the request names.
    changed: bool,
    /// Send it with the next watch, to any node. Opaque.
    token: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Outcome>,
    #[serde(skip_serializing_if = "Option::is_none")]
    range: Option<ItemPage>,
    #[serde(skip_serializing_if = "Option::is_none")]
    crdt: Option<CrdtResult>,
    /// Present if the nodes that answer lack a write that the token has seen. No change is reported
    /// until they have it. A watch without a token follows what they have.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    behind: bool,
}

impl WatchResult {
    pub(super) fn new(watched: Watched, kind: WatchType, reverse: bool) -> Result<Self, Problem> {
        let mut result = Self {
            changed: watched.changed.is_some(),
            behind: watched.behind,
            token: context::text(&watched.token),
            ..Self::default()
        };

        match watched.changed {
            None => {}
            Some(Response::Values(values)) => result.key = Some(Outcome::read(values, false)),
            Some(Response::Items(page)) => result.range = Some(ItemPage::new(page, reverse)),
            Some(Response::Elements(found)) => {
                result.crdt = Some(CrdtResult::of_read(kind.crdt_kind(), found));
            }
            Some(_) => return Err(Failure::mismatch().into()),
        }
        Ok(result)
    }
}

/// Returns the size of all values.
pub(super) fn bytes_of(watched: &Watched) -> usize {
    match &watched.changed {
        Some(Response::Values(read)) => read.values.iter().map(|value| value.bytes.len()).sum(),
        Some(Response::Items(page)) => items::bytes_of(page),
        Some(Response::Elements(found)) => crdt::result::bytes_of(found),
        _ => 0,
    }
}
