//! The Redis commands on all keys: `KEYS`, `SCAN`, `DBSIZE`, `RANDOMKEY` and `FLUSHDB`. They list
//! the keyspace in the order of *tokens*, the hashes of the keys.
//!
//! Matching a pattern is counted in *steps*. A long match runs in a *lane*, a permit for heavy work
//! beside the threads that serve other clients (see `heavy`).

use bytes::Bytes;
use dynamokv_api::ListKeys;
use dynamokv_redis_core::{Reply, integer, matches_within};
use dynamokv_ring::Token;

use crate::fault::Fault;
use crate::gathered::Gathered;
use crate::keyspace::Keyspace;
use crate::keyspace_query::KeyspaceQuery;
use crate::pages::Pages;
use crate::parsed_command::lower;

/// A cursor is a token without these bits, so that JavaScript can hold it as a number.
pub(crate) const HIDDEN_BITS: u32 = 11;
/// Least `COUNT` of a scan. A shorter page costs the nodes as much.
const COUNT_MIN: i64 = 100;
const COUNT_MAX: i64 = 1_000;

/// The steps of a pattern for a page, on the thread that serves: about 1 ms.
const LIGHT_STEPS_MAX: u64 = 500_000;
/// The further steps of a command, in a lane: about 1 s.
pub(crate) const STEPS_MAX: u64 = 600_000_000;

impl Keyspace<'_> {
    /// Returns the keys that match a pattern. A page that takes long is charged to `steps`.
    pub(crate) async fn matching(
        self,
        pattern: &[u8],
        keys: &[Bytes],
        steps: &mut u64,
    ) -> Result<Vec<Bytes>, Fault> {
        let select = |steps: &mut u64| {
            let mut found = Vec::new();
            for key in keys {
                if matches_within(pattern, key, steps)? {
                    found.push(key.clone());
                }
            }
            Some(found)
        };
        if let Some(found) = select(&mut { LIGHT_STEPS_MAX }) {
            return Ok(found);
        }

        let lane = self.lane().await?;
        lane.run_in_place(|| select(steps)).ok_or_else(|| {
            Fault::new(format!(
                "ERR the pattern takes more than {STEPS_MAX} steps for these keys; use a shorter one"
            ))
        })
    }

    pub(crate) async fn keys(self, pattern: &Bytes) -> Result<Reply, Fault> {
        let mut pages = Pages::new(self, pattern, ListKeys::default()).await?;
        let mut keys = Vec::new();
        let mut gathered = Gathered::new(self.account);
        let mut steps = STEPS_MAX;
        while let Some(page) = pages.next().await? {
            for key in self.matching(pattern, &page, &mut steps).await? {
                gathered.add_copy(key.len() + 8);
                // A copy, so that the page is released.
                keys.push(Reply::bulk(key.to_vec()));
            }
            drop(page);
            gathered.reserve().await?;
        }
        Ok(Reply::Array(keys))
    }

    pub(crate) async fn size(self) -> Result<Reply, Fault> {
        self.confirm().await?;

        let mut count = 0;
        let mut rest = ListKeys::default();
        loop {
            let keyspace_query = KeyspaceQuery {
                count_after: Some(rest.cursor.clone()),
                ..KeyspaceQuery::default()
            };
            let Some(part) = self.ask(keyspace_query).await?.count else {
                break;
            };

            count += part.keys as i64;
            match part.next {
                Some(next) => rest.cursor = next,
                None => return Ok(Reply::Integer(count)),
            }
        }

        // The node has returned no count, as happens while a member may run release 0.1.1. The
        // remaining keys are listed and counted here.
        let mut pages = Pages::new(self, &Bytes::new(), rest).await?;
        while let Some(page) = pages.next().await? {
            count += page.len() as i64;
        }
        Ok(Reply::Integer(count))
    }

    /// Deletes key by key. That needs no role of an operator, and is quick for few keys.
    pub(crate) async fn flush(self) -> Result<(), Fault> {
        let mut pages = Pages::new(self, &Bytes::new(), ListKeys::default()).await?;
        let mut has_begun = false;
        let deleted = async {
            while let Some(page) = pages.next().await? {
                // `each` runs the command once for each key.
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
            let mut pages = Pages::new(self, &Bytes::new(), list).await?;
            while let Some(mut page) = pages.next().await? {
                if let Some(key) = page.pop() {
                    return Ok(Reply::Bulk(key));
                }
            }
        }
        Ok(Reply::Null)
    }

    /// Runs `SCAN`. The cursor has no state, so any node goes on from it. A call reads pages until
    /// the cursor has advanced or the keys end, and may find no match.
    pub(crate) async fn scan(self, words: &[Bytes]) -> Result<Reply, Fault> {
        let cursor = lower(&words[1]).parse::<u64>();
        let cursor = cursor.map_err(|_| Fault::new("ERR invalid cursor"))?;
        let mut pattern = &Bytes::from("*");
        let mut count = COUNT_MIN;
        let mut wanted = None;
        for option in words[2..].chunks(2) {
            match (lower(&option[0]).as_str(), option.get(1)) {
                ("match", Some(word)) => pattern = word,
                ("count", Some(word)) if integer(word)? > 0 => count = integer(word)?,
                ("type", Some(word)) => wanted = Some(Reply::Status(lower(word).into())),
                _ => return Err(Fault::syntax()),
            }
        }

        let first_token = cursor.saturating_mul(1 << HIDDEN_BITS);
        // A listing begins above the given token, so subtracting 1 includes `first_token`.
        let mut list = ListKeys::from_token(first_token.saturating_sub(1));
        // One more key is asked for, since the last one is left to the next call (see below).
        list.limit = Some(count.clamp(COUNT_MIN, COUNT_MAX) as u32 + 1);
        let mut pages = Pages::new(self, pattern, list).await?;
        let mut keys = Vec::new();
        let mut next = None;
        // The cursor must advance, so pages are read until one ends beyond it.
        while next.is_none()
            && let Some(page) = pages.next().await?
        {
            keys.extend(page);
            next = pages
                .position()
                .map(|token| token >> HIDDEN_BITS)
                .filter(|next| *next > cursor);
        }

        // The keys whose token gives the next cursor are left to the next call, which begins with
        // them.
        keys.retain(|key| Some(Token::of(self.name.as_bytes(), key).0 >> HIDDEN_BITS) != next);
        let mut keys = self.matching(pattern, &keys, &mut { STEPS_MAX }).await?;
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
