//! Lists the keys of a keyspace that have a prefix, page by page in the order of their *tokens*
//! (hashes), for commands such as `KEYS` and `SCAN`.

use bytes::Bytes;
use dynamokv_api::{DataType, Keys, ListKeys};

use crate::fault::Fault;
use crate::keyspace::Keyspace;

pub(crate) struct Pages<'a> {
    keyspace: Keyspace<'a>,
    prefix: Bytes,
    /// The request for the next page; `None` at the end.
    next: Option<ListKeys>,
    /// The token at which the last page has ended.
    position: u64,
}

impl<'a> Pages<'a> {
    /// Lists the keys that begin with the literal start of a pattern. So a caller whose role is
    /// limited to that prefix may list them too.
    pub(crate) async fn new(
        keyspace: Keyspace<'a>,
        pattern: &Bytes,
        mut first: ListKeys,
    ) -> Result<Self, Fault> {
        // Only with siblings can a key have just plain items, which its types then show.
        first.with_types = keyspace.keeps_siblings_now().await?;

        let literal = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte));
        Ok(Self {
            keyspace,
            prefix: pattern.slice(..literal.count()),
            next: Some(first),
            position: 0,
        })
    }

    /// Returns the token below which all keys were returned; `None` at the end.
    pub(crate) fn position(&self) -> Option<u64> {
        self.next.as_ref().map(|_| self.position)
    }

    /// Returns the next page, which may be empty; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Bytes>>, Fault> {
        let Some(mut list) = self.next.take() else {
            return Ok(None);
        };

        let operation = list.clone().into();
        let mut page: Keys = self.keyspace.send(self.prefix.clone(), operation).await?;
        if let Some(cursor) = page.cursor {
            list.cursor = cursor;
            self.position = list.position().unwrap_or(self.position);
            self.next = Some(list);
        }

        // A key that has only plain items does not exist for Redis clients.
        let mut types = page.types.iter();
        let exists = |_: &Bytes| types.next().is_none_or(|types| types != &[DataType::Items]);
        page.keys.retain(exists);

        // A node that has all replicas itself may have answered without waiting.
        tokio::task::yield_now().await;
        Ok(Some(page.keys))
    }
}
