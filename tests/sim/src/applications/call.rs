//! The calls of an application, and what each needs to succeed.

use bytes::Bytes;
use dynamokv::api::{Failure, Get, Operation, Request, Write};
use dynamokv::storage::ObjectKey;
use dynamokv_client::{Change, Client, Error};

use super::line::Line;
use crate::dice::Dice;
use crate::invariants::available::Needs;

/// How a call reaches the cluster.
#[derive(Debug, Clone, Copy)]
pub(super) enum Route {
    /// By a client that chooses the nodes.
    Ring,
    /// By a client that knows only the node at this place.
    Node(usize),
    /// As one request to the node at this place, without context, idempotency key or retry.
    Plain(usize),
}

/// A call with the default options.
#[derive(Debug)]
pub(super) enum Call {
    Get,
    Put(Bytes),
    Update(Bytes),
    Delete,
}

impl Route {
    pub(super) fn draw(dice: &mut Dice, places: &[usize]) -> Self {
        match dice.below(3) {
            0 => Self::Ring,
            1 => Self::Node(places[dice.index(places.len())]),
            _ => Self::Plain(places[dice.index(places.len())]),
        }
    }
}

impl Call {
    /// Draws the `nth` call of a key.
    pub(super) fn draw(dice: &mut Dice, route: Route, nth: u64) -> Self {
        let value = Bytes::from(format!("value {nth}"));
        match dice.below(100) {
            0..25 => Self::Get,
            25..50 if nth > 0 => Self::Delete,
            50..75 if !matches!(route, Route::Plain(_)) => Self::Update(value),
            _ => Self::Put(value),
        }
    }

    /// Returns what the call writes, if anything: a value, or `None` for a delete.
    pub(super) fn written(&self) -> Option<Option<Bytes>> {
        match self {
            Self::Get => None,
            Self::Put(value) | Self::Update(value) => Some(Some(value.clone())),
            Self::Delete => Some(None),
        }
    }

    pub(super) fn needs(&self, last_writer: bool) -> Needs {
        match self {
            Self::Put(_) => Needs::AnyNodes,
            Self::Delete if last_writer => Needs::AnyNodes,
            Self::Get => Needs::AnOwner,
            Self::Update(_) if !last_writer => Needs::AnOwner,
            Self::Update(_) | Self::Delete => Needs::Owners,
        }
    }

    /// Makes the call through the client library. Returns whether it has written.
    pub(super) async fn by_client(
        &self,
        client: &Client<Line>,
        key: &ObjectKey,
    ) -> Result<bool, Failure> {
        let client = client.in_keyspace(key.keyspace().as_str());
        let key = key.key().clone();
        let outcome = match self {
            Self::Get => client.get(key).await.map(|_| false),
            Self::Put(value) => client.put(key, value.clone()).await.map(|_| true),
            Self::Update(value) => {
                let updated = client.modify(key, |_| Change::Put(value.clone().into()));
                updated.await.map(|_| true)
            }
            // It also deletes what its read has missed.
            Self::Delete => client.delete(key).await.map(|_| true),
        };
        outcome.map_err(Error::into)
    }

    /// Makes the call as one request to the node at `place`. Returns whether it has written.
    pub(super) async fn by_request(
        &self,
        line: &Line,
        place: usize,
        key: &ObjectKey,
    ) -> Result<bool, Failure> {
        let operation: Operation = match self.written() {
            None => Get::default().into(),
            Some(value) => {
                let mut write = Write::default();
                write.value = value;
                write.replace = true;
                write.into()
            }
        };

        let request = Request::new(key.keyspace().as_str(), key.key().clone(), operation);
        line.send(place, request).await?;
        Ok(self.written().is_some())
    }
}
