//! The Redis commands that read the members of a set or the fields of a hash, in a keyspace with
//! siblings. A long reply is read page by page, and encoded as it arrives.
//!
//! An *element* is a member or a field. `send` runs one action on the key of the command.

use bytes::Bytes;
use dynamokv_api::crdt::{Action, Element, Elements, Kind};
use dynamokv_redis_core::{Protocol, Reply, integer};

use super::{CrdtCommand, batches};
use crate::fault::Fault;
use crate::gathered::Gathered;
use crate::heavy;
use crate::keyspace::Keyspace;
use crate::listing::STEPS_MAX;
use crate::parsed_command::lower;

/// What a reply has of each element.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shown {
    Names,
    Values,
    Both,
}

impl CrdtCommand<'_> {
    pub(super) async fn element(&mut self, name: &Bytes) -> Result<Option<Element>, Fault> {
        let mut found = self.send(Action::Get(vec![name.clone()])).await?;
        Ok(found.elements.pop())
    }

    /// Returns an array with a reply for each name.
    pub(super) async fn each(
        &mut self,
        names: &[Bytes],
        reply: fn(Option<&Element>) -> Reply,
    ) -> Result<Bytes, Fault> {
        let mut parts = Parts::new(self.keyspace);
        // Each batch of names fits into one request.
        for batch in batches(names, 1) {
            let found = self.send(Action::Get(batch.to_vec())).await?.elements;
            for name in batch {
                parts.push(&reply(find(&found, name))).await?;
            }
        }
        Ok(parts.behind(format!("*{}", names.len())).await)
    }

    pub(super) async fn size(&mut self) -> Result<Reply, Fault> {
        let mut count = 0;
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let counted = self.send(Action::Size { from }).await?;
            count += counted.count;
            next = counted.next;
        }
        Ok(Reply::Integer(count as i64))
    }

    pub(super) async fn all(&mut self, shown: Shown) -> Result<Bytes, Fault> {
        let mut parts = Parts::new(self.keyspace);
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let page = self.page(from).await?;
            for element in &page.elements {
                parts.show(element, shown).await?;
            }
            next = page.next;
        }

        // In RESP, `~` begins a set, `%` a map, and `*` an array.
        let head = match (self.keyspace.protocol, self.kind, shown) {
            (Protocol::Resp3, Kind::Set, _) => format!("~{}", parts.count),
            (Protocol::Resp3, _, Shown::Both) => format!("%{}", parts.count / 2),
            _ => format!("*{}", parts.count),
        };
        Ok(parts.behind(head).await)
    }

    /// Returns one page. For a cursor that this port does not know it returns all elements: a scan
    /// may repeat some, but must miss none, and must end.
    pub(super) async fn scan(&mut self, cursor: &[u8], options: &[Bytes]) -> Result<Bytes, Fault> {
        let keyspace = self.keyspace;
        let cursors = &keyspace.front.cursors;
        let start = match lower(cursor).parse() {
            Ok(0) => Some(Bytes::new()),
            Ok(cursor) => cursors.find(keyspace.name, self.key, cursor),
            Err(_) => return Err(Fault::new("ERR invalid cursor")),
        };
        let shown = match self.kind {
            Kind::Map => Shown::Both,
            _ => Shown::Names,
        };

        let mut parts = Parts::new(keyspace);
        // The limit of work for matching the pattern, over all pages.
        let mut steps = STEPS_MAX;
        let mut from = start.clone().unwrap_or_default();
        let cursor = loop {
            let Elements { elements, next, .. } = self.page(from).await?;

            // Redis does not look at the options for a key that does not exist.
            let pattern = pattern(if elements.is_empty() { &[] } else { options })?;
            let names = Vec::from_iter(elements.iter().map(|element| element.name.clone()));
            for name in keyspace.matching(pattern, &names, &mut steps).await? {
                if let Some(element) = find(&elements, &name) {
                    parts.show(element, shown).await?;
                }
            }

            match next {
                None => break 0,
                Some(next) if start.is_none() => from = next,
                Some(next) => break cursors.insert(keyspace.name, self.key, &next),
            }
        };

        let cursor = cursor.to_string();
        // The reply is an array of two: the cursor, and the array of the parts.
        let head = format!("*2\r\n${}\r\n{cursor}\r\n*{}", cursor.len(), parts.count);
        Ok(parts.behind(head).await)
    }

    async fn page(&mut self, from: Bytes) -> Result<Elements, Fault> {
        self.send(Action::List { from, limit: None }).await
    }
}

/// Returns the pattern among the options of a scan. `COUNT` is a hint, and has no effect.
fn pattern(options: &[Bytes]) -> Result<&[u8], Fault> {
    let mut pattern = &b"*"[..];
    for option in options.chunks(2) {
        match (lower(&option[0]).as_str(), option.get(1)) {
            ("match", Some(word)) => pattern = word,
            ("count", Some(word)) if integer(word)? > 0 => {}
            _ => return Err(Fault::syntax()),
        }
    }
    Ok(pattern)
}

fn find<'a>(sorted: &'a [Element], name: &Bytes) -> Option<&'a Element> {
    let position = sorted.binary_search_by_key(&name, |element| &element.name);
    sorted.get(position.ok()?)
}

pub(super) fn exists(element: Option<&Element>) -> Reply {
    Reply::Integer(element.is_some().into())
}

pub(super) fn value(element: Option<&Element>) -> Reply {
    element.and_then(text).map_or(Reply::Null, Reply::Bulk)
}

pub(super) fn length(element: Option<&Element>) -> Reply {
    Reply::Integer(element.and_then(text).map_or(0, |text| text.len() as i64))
}

/// A field that has both bytes and a number shows the number, from which `HINCRBY` goes on.
fn text(element: &Element) -> Option<Bytes> {
    let number = element.number.map(|number| number.to_string().into());
    number.or_else(|| element.bytes.clone())
}

/// The parts of a long reply. Each is encoded as it arrives, so that its page is released.
pub(super) struct Parts {
    protocol: Protocol,
    encoded: Vec<u8>,
    count: usize,
    gathered: Gathered,
}

impl Parts {
    pub(super) fn new(keyspace: Keyspace<'_>) -> Self {
        Self {
            protocol: keyspace.protocol,
            encoded: Vec::new(),
            count: 0,
            gathered: Gathered::new(keyspace.account),
        }
    }

    /// Fails if the reply becomes too long.
    pub(super) async fn push(&mut self, part: &Reply) -> Result<(), Fault> {
        let before = self.encoded.len();
        part.encode(self.protocol, &mut self.encoded);
        self.count += 1;

        self.gathered.add_copy(self.encoded.len() - before);
        tokio::task::coop::consume_budget().await;
        self.gathered.reserve().await
    }

    async fn show(&mut self, element: &Element, shown: Shown) -> Result<(), Fault> {
        if shown != Shown::Values {
            self.push(&Reply::Bulk(element.name.clone())).await?;
        }
        if shown != Shown::Names {
            self.push(&value(Some(element))).await?;
        }
        Ok(())
    }

    /// Returns the reply that begins with `head`, whose last line announces the parts.
    pub(super) async fn behind(self, head: String) -> Bytes {
        let mut reply = (head + "\r\n").into_bytes();
        heavy::append(&mut reply, &self.encoded).await;
        reply.into()
    }
}
