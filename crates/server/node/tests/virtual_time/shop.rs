//! Five nodes that keep one cart.

use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Crdt, Elements, Entry, Expiry, Kind};
use dynamokv::api::{Failure, Keys, ListKeys, Reason, Request, Response, Store, Trusted};
use dynamokv::storage::ObjectKey;

use super::cluster::{Network, Node, members, set_keyspace, until};

/// The nodes by their places in [`Shop::nodes`].
pub(crate) const OWNER: usize = 0;
pub(crate) const OTHER_OWNER: usize = 1;
pub(crate) const FALLBACKS: [usize; 2] = [3, 4];
pub(crate) const FALLBACK: usize = FALLBACKS[1];

pub(crate) const QUORUMS: &str = "read-quorum=2 write-quorum=2";

/// A cluster that is used for one key.
pub(crate) struct Shop {
    pub(crate) network: Network,
    /// The three owners, then the two fallbacks.
    pub(crate) nodes: [Node; 5],
}

pub(crate) fn key() -> ObjectKey {
    ObjectKey::new("shop", "cart").unwrap()
}

pub(crate) fn add(name: &'static str, amount: i64) -> Action {
    let name = name.into();
    Action::Add { name, amount }
}

pub(crate) fn put(name: &'static str, bytes: &'static str, ttl_s: u64) -> Action {
    Action::Put {
        entries: vec![Entry::field(name, bytes)],
        ttl: Some(Duration::from_secs(ttl_s)),
    }
}

pub(crate) fn remove(name: &'static str) -> Action {
    Action::Remove(vec![name.into()])
}

pub(crate) fn delete() -> Action {
    Action::Delete { from: Bytes::new() }
}

pub(crate) fn expire(ttl_s: u64) -> Action {
    Action::Expire(Expiry::After(Duration::from_secs(ttl_s)))
}

impl Shop {
    pub(crate) async fn open() -> Self {
        let network = Network::default();
        let mut nodes = members(3, &network).await;
        set_keyspace(&nodes, "shop", QUORUMS).await;

        let view = nodes[0].view();
        nodes.sort_by_key(|node| !view.stores(node.id(), key().token()));
        Self { network, nodes }
    }

    /// Lets these nodes reach only each other, and waits until all have noticed.
    pub(crate) async fn cut(&self, apart: &[usize]) {
        *self.network.apart.lock() = apart.iter().map(|at| self.nodes[*at].id()).collect();

        for (at, node) in self.nodes.iter().enumerate() {
            let side = if apart.contains(&at) {
                apart.len()
            } else {
                5 - apart.len()
            };
            until(async || node.view().live.len() == side).await;
        }
    }

    pub(crate) async fn ask<R>(&self, at: usize, request: Request) -> Result<R, Failure>
    where
        R: TryFrom<Response, Error: Into<Failure>>,
    {
        self.nodes[at].service().send(&Trusted, request).await
    }

    /// Lists all keys in pages of this size, and sorts them. Each is followed by its types.
    pub(crate) async fn typed_keys(&self, limit: u32) -> Vec<String> {
        let mut lines = Vec::new();
        let mut next = Some(Bytes::new());

        while let Some(cursor) = next {
            let mut list = ListKeys::default();
            list.cursor = cursor;
            list.limit = Some(limit);
            list.with_types = true;

            let page: Keys = self
                .ask(FALLBACK, Request::new("shop", "", list))
                .await
                .unwrap();
            for (key, types) in page.keys.iter().zip(page.types) {
                let names = Vec::from_iter(types.iter().map(|it| it.name()));
                lines.push(format!("{} {}", key.escape_ascii(), names.join(" ")));
            }
            next = page.cursor;
        }

        lines.sort();
        lines
    }

    pub(crate) async fn send(
        &self,
        at: usize,
        kind: Kind,
        action: Action,
    ) -> Result<Elements, Failure> {
        let request = Request::new("shop", "cart", Crdt::new(kind, action));
        self.ask(at, request).await
    }

    pub(crate) async fn map(&self, at: usize, action: Action) -> Elements {
        self.send(at, Kind::Map, action).await.unwrap()
    }

    pub(crate) async fn refusal(&self, kind: Kind, action: Action) -> Reason {
        self.send(FALLBACK, kind, action).await.unwrap_err().reason
    }

    /// Waits until all nodes list these elements: names, with `=bytes` and `#number`.
    pub(crate) async fn agrees_on(&self, kind: Kind, expected: &str) {
        for at in 0..5 {
            until(async || self.list(at, kind).await.is_ok_and(|list| list == expected)).await;
        }
    }

    pub(crate) async fn list(&self, at: usize, kind: Kind) -> Result<String, Failure> {
        let mut words = Vec::new();
        let mut next = Some(Bytes::new());

        while let Some(from) = next {
            let page = self
                .send(
                    at,
                    kind,
                    Action::List {
                        from,
                        limit: Some(2),
                    },
                )
                .await?;
            for element in page.elements {
                let mut word = element.name.escape_ascii().to_string();
                word.extend(
                    element
                        .bytes
                        .map(|bytes| format!("={}", bytes.escape_ascii())),
                );
                word.extend(element.number.map(|number| format!("#{number}")));
                words.push(word);
            }
            next = page.next;
        }
        Ok(words.join(" "))
    }
}
