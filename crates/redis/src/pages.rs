//! The keys of a keyspace with a prefix, page by page in the order of their tokens.
//!
//! Where siblings are kept, two listings are merged: that of plain values, and that of keys with
//! items, among which are the counters, sets and maps.

use std::collections::BTreeMap;

use bytes::Bytes;
use dynamokv_api::{Keys, ListKeys};
use dynamokv_ring::Token;
use futures_util::future::try_join_all;

use crate::fault::Fault;
use crate::keyspace::Keyspace;
use crate::several::READS_MAX;

pub(crate) struct Pages<'a> {
    keyspace: Keyspace<'a>,
    prefix: Bytes,
    /// Those that have not ended.
    listings: Vec<Listing>,
    is_merged: bool,
    /// The keys that one listing is ahead by, and whether each has a plain value.
    ahead: BTreeMap<(Token, Bytes), bool>,
}

struct Listing {
    next: ListKeys,
    /// The token at which its last page has ended.
    position: u64,
}

impl<'a> Pages<'a> {
    /// Lists the keys that may match a pattern. A role for a prefix allows that too.
    pub(crate) async fn new(
        keyspace: Keyspace<'a>,
        pattern: &Bytes,
        first: ListKeys,
    ) -> Result<Self, Fault> {
        let is_merged = keyspace.keeps_siblings_now().await?;
        let listing = |partition_keys| {
            let mut next = first.clone();
            next.partition_keys = partition_keys;
            Listing { next, position: 0 }
        };
        let mut listings = vec![listing(false)];
        listings.extend(is_merged.then(|| listing(true)));

        let literal = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte));
        Ok(Self {
            keyspace,
            prefix: pattern.slice(..literal.count()),
            listings,
            is_merged,
            ahead: BTreeMap::new(),
        })
    }

    /// Returns the token below which all keys were returned; `None` at the end.
    pub(crate) fn position(&self) -> Option<u64> {
        self.listings.iter().map(|listing| listing.position).min()
    }

    /// Returns the next page, which may be empty; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Bytes>>, Fault> {
        self.listings.sort_by_key(|listing| listing.position);
        let Some(listing) = self.listings.first_mut() else {
            return Ok(None);
        };

        let are_plain = !listing.next.partition_keys;
        let operation = listing.next.clone().into();
        let page: Keys = self.keyspace.send(self.prefix.clone(), operation).await?;
        if let Some(cursor) = page.cursor {
            listing.next.cursor = cursor;
            listing.position = listing.next.position().unwrap_or(listing.position);
        } else {
            self.listings.remove(0);
        }

        // A node that has all replicas itself may have answered without waiting.
        tokio::task::yield_now().await;
        match self.is_merged {
            true => Box::pin(self.merge(page.keys, are_plain)).await.map(Some),
            false => Ok(Some(page.keys)),
        }
    }

    /// Takes a page of one listing, and returns the keys that both have passed.
    async fn merge(&mut self, page: Vec<Bytes>, are_plain: bool) -> Result<Vec<Bytes>, Fault> {
        let keyspace = self.keyspace;
        for key in page {
            let token = Token::of(keyspace.name.as_bytes(), &key);
            // A copy, so that the page is released.
            *self.ahead.entry((token, key.to_vec().into())).or_default() |= are_plain;
        }

        let rest = match self.position() {
            Some(position) => self.ahead.split_off(&(Token(position), Bytes::new())),
            None => BTreeMap::new(),
        };
        let mut passed = std::mem::replace(&mut self.ahead, rest).into_iter();

        // A key that has only plain items does not exist for Redis clients.
        let existing = |((_, key), is_plain): ((Token, Bytes), bool)| async move {
            let exists = is_plain || !keyspace.kinds(&key).await?.is_empty();
            Ok::<_, Fault>(exists.then_some(key))
        };
        let mut keys = Vec::new();
        while passed.len() > 0 {
            let found = try_join_all(passed.by_ref().take(READS_MAX).map(existing));
            keys.extend(found.await?.into_iter().flatten());
            tokio::task::yield_now().await;
        }
        Ok(keys)
    }
}
