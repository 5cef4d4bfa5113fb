//! Commands on all keys, which are listings of the keyspace.

use bytes::Bytes;
use dynamokv_api::{Keys, ListKeys};
use dynamokv_redis_core::{Reply, integer, matches};
use dynamokv_ring::Token;

use crate::fault::Fault;
use crate::keyspace::Keyspace;
use crate::order::lower;
use crate::several::check_length;

/// A cursor is a token without these bits, so that JavaScript can hold it as a number.
const HIDDEN_BITS: u32 = 11;
/// A shorter page costs the nodes as much.
const COUNT_MIN: i64 = 100;
const COUNT_MAX: i64 = 1_000;

/// The keys with a prefix, in the order of their tokens.
struct Pages<'a> {
    keyspace: Keyspace<'a>,
    prefix: Bytes,
    next: Option<ListKeys>,
}

impl Pages<'_> {
    async fn next(&mut self) -> Result<Option<Vec<Bytes>>, Fault> {
        let Some(mut list) = self.next.take() else {
            return Ok(None);
        };
        let (prefix, operation) = (self.prefix.clone(), list.clone().into());
        let page: Keys = self.keyspace.send(prefix, operation).await?;
        self.next = page.cursor.map(|cursor| {
            list.cursor = cursor;
            list
        });
        Ok(Some(page.keys))
    }
}

impl<'a> Keyspace<'a> {
    /// Lists the keys that may match a pattern. A role for a prefix allows that too.
    fn pages(self, pattern: &Bytes, list: ListKeys) -> Pages<'a> {
        let literal = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte));
        Pages {
            keyspace: self,
            prefix: pattern.slice(..literal.count()),
            next: Some(list),
        }
    }

    pub(crate) async fn keys(self, pattern: &Bytes) -> Result<Reply, Fault> {
        let mut pages = self.pages(pattern, ListKeys::default());
        let (mut keys, mut bytes) = (Vec::new(), 0);
        while let Some(page) = pages.next().await? {
            for key in page.into_iter().filter(|key| matches(pattern, key)) {
                bytes += key.len() + 8;
                // A copy, so that the page is released.
                keys.push(Reply::bulk(key.to_vec()));
            }
            check_length(bytes)?;
        }
        Ok(Reply::Array(keys))
    }

    pub(crate) async fn size(self) -> Result<Reply, Fault> {
        let (mut pages, mut count) = (self.pages(&Bytes::new(), ListKeys::default()), 0);
        while let Some(page) = pages.next().await? {
            count += page.len() as i64;
        }
        Ok(Reply::Integer(count))
    }

    /// Deletes key by key. That needs no role of an operator, and is quick for few keys.
    pub(crate) async fn flush(self) -> Result<(), Fault> {
        let (mut pages, mut has_begun) = (self.pages(&Bytes::new(), ListKeys::default()), false);
        let deleted = async {
            while let Some(page) = pages.next().await? {
                has_begun |= !self.each("del", page.chunks(1)).await?.is_empty();
            }
            Ok(())
        };
        deleted.await.map_err(|fault: Fault| match has_begun {
            true => fault.after("some keys are deleted"),
            false => fault,
        })
    }

    /// Returns the first key after a random token, or else the first of all.
    pub(crate) async fn random_key(self, token: u64) -> Result<Reply, Fault> {
        for mut list in [ListKeys::from_token(token), ListKeys::default()] {
            list.limit = Some(1);
            let mut pages = self.pages(&Bytes::new(), list);
            while let Some(mut page) = pages.next().await? {
                if let Some(key) = page.pop() {
                    return Ok(Reply::Bulk(key));
                }
            }
        }
        Ok(Reply::Null)
    }

    /// The cursor has no state, so any node goes on from it.
    pub(crate) async fn scan(self, words: &[Bytes]) -> Result<Reply, Fault> {
        let cursor = lower(&words[1]).parse::<u64>();
        let cursor = cursor.map_err(|_| Fault::new("ERR invalid cursor"))?;
        let (mut pattern, mut count, mut wanted) = (&Bytes::from("*"), COUNT_MIN, None);
        for option in words[2..].chunks(2) {
            match (lower(&option[0]).as_str(), option.get(1)) {
                ("match", Some(word)) => pattern = word,
                ("count", Some(word)) if integer(word)? > 0 => count = integer(word)?,
                ("type", Some(word)) => wanted = Some(Reply::Status(lower(word).into())),
                _ => return Err(Fault::syntax()),
            }
        }
        let mut list = match cursor.saturating_mul(1 << HIDDEN_BITS).checked_sub(1) {
            Some(token) => ListKeys::from_token(token),
            None => ListKeys::default(),
        };
        let count = count.clamp(COUNT_MIN, COUNT_MAX);
        list.limit = Some(count as u32 + 1);
        let place = |key: &Bytes| Token::of(self.name.as_bytes(), key).0 >> HIDDEN_BITS;
        let (mut pages, mut keys, mut next) = (self.pages(pattern, list), Vec::new(), None);
        while next.is_none()
            && let Some(page) = pages.next().await?
        {
            keys.extend(page);
            // The keys at the last place begin the next call.
            let last = keys.last().map(place);
            next = last.filter(|_| pages.next.is_some() && keys.first().map(place) < last);
        }
        keys.retain(|key| Some(place(key)) != next && matches(pattern, key));
        if let Some(wanted) = wanted {
            let mut types = self.each("type", keys.chunks(1)).await?.into_iter();
            keys.retain(|_| types.next().as_ref() == Some(&wanted));
        }
        let keys = Reply::Array(keys.into_iter().map(Reply::Bulk).collect());
        let next = Reply::bulk(next.unwrap_or(0).to_string());
        Ok(Reply::Array(vec![next, keys]))
    }
}

/// Checks the option of a flush, which has no effect: all of them are synchronous.
pub(crate) fn check_flush(options: &[Bytes]) -> Result<(), Fault> {
    match options {
        [] => Ok(()),
        [option] if ["sync", "async"].contains(&lower(option).as_str()) => Ok(()),
        _ => Err(Fault::syntax()),
    }
}
