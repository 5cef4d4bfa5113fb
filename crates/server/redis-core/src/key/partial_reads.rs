//! Reads that need only a part of a collection (a hash, set, sorted set or list), such as `HGET`.
//!
//! Such a read scans the stored body, and decodes only the records that it asks for. A key that is
//! read again and again decodes all of them once, and then uses their index. Both ways give the
//! same answer for a valid body, and the allowance has no say in which is taken.
//!
//! The *body* is the stored value, and a *record* one field, member or item in it. The *allowance*
//! is the limit of work to which each scan is charged.

use std::ops::Range;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::Key;
use crate::value::{Collection, Decode, List, Record, SortedSet, Value};
use crate::{Reply, cost};

/// Most scans for one key. They are wasted if it is decoded after all.
const SCANS_MAX: u8 = 4;
/// Most names that a scan looks for. With more, it saves little over decoding.
const NAMES_MAX: usize = 64;

impl Key {
    /// Returns the number of elements of the collection.
    pub(crate) fn len<T: Decode>(&mut self) -> Result<usize, Reply> {
        let Some(body) = self.begin_scan::<T>()? else {
            return Ok(self.read::<T>()?.len());
        };
        let scan = self.scan::<T>(&body, usize::MAX, cost::SCAN_COUNTING, |_| false)?;
        Ok(scan.len)
    }

    /// Calls `read` with a collection that may lack all members or fields but the named ones.
    pub(crate) fn look_up<T: Decode, R>(
        &mut self,
        names: &[Bytes],
        read: impl FnOnce(&T) -> R,
    ) -> Result<R, Reply> {
        if names.len() > NAMES_MAX {
            return self.search(names.len()).map(read);
        }
        let Some(body) = self.begin_scan::<T>()? else {
            return self.search(names.len()).map(read);
        };

        let scan = if let [name] = names {
            let name = &name[..];
            let is_named = |record: Record| record.is_named(name);
            self.scan::<T>(&body, usize::MAX, cost::SCAN_COMPARING, is_named)?
        } else {
            // A collision only decodes one record more.
            let mut hashes: Vec<_> = names.iter().map(|name| xxh3_64(name)).collect();
            hashes.sort_unstable();
            let is_named = |record: Record| hashes.binary_search(&xxh3_64(record.name)).is_ok();
            self.scan::<T>(
                &body,
                usize::MAX,
                cost::of_hashed_scan(names.len()),
                is_named,
            )?
        };

        let part: T = self.decode(body, scan)?;
        self.meter
            .charge(cost::of_searches(names.len(), part.len()))?;
        Ok(read(&part))
    }

    /// Returns the rank of a member of the sorted set, from its highest score if `is_reverse`.
    pub(crate) fn rank(
        &mut self,
        member: &Bytes,
        is_reverse: bool,
    ) -> Result<Option<usize>, Reply> {
        let directed = |rank, len| if is_reverse { len - 1 - rank } else { rank };

        let names = std::slice::from_ref(member);
        let Some(score) = self.look_up(names, |set: &SortedSet| set.score(member))? else {
            return Ok(None);
        };
        let Some(body) = self.begin_scan::<SortedSet>()? else {
            let set = self.search::<SortedSet>(1)?;
            return Ok(set.rank(member).map(|rank| directed(rank, set.len())));
        };

        // The position of the record is not its rank: a body may have its members in any order.
        let mut rank = 0;
        let scan = self.scan::<SortedSet>(&body, usize::MAX, cost::SCAN_COMPARING, |record| {
            rank += usize::from(SortedSet::is_below(record, score, member));
            false
        })?;
        Ok(Some(directed(rank, scan.len)))
    }

    /// Returns the items of the list at these positions, which must exist.
    pub(crate) fn items(&mut self, positions: Range<usize>) -> Result<Vec<Reply>, Reply> {
        let replies = |list: &List, positions| list.range(positions).map(Reply::Bulk).collect();
        let Some(body) = self.begin_scan::<List>()? else {
            return Ok(replies(self.read()?, positions));
        };

        let mut passed = 0;
        let scan = self.scan::<List>(&body, positions.end, cost::SCAN_COUNTING, |_| {
            passed += 1;
            passed > positions.start
        })?;
        Ok(replies(&self.decode(body, scan)?, 0..positions.len()))
    }

    /// Returns the body for one more scan, or `None` if the read must use the decoded collection.
    fn begin_scan<T: Decode>(&mut self) -> Result<Option<Bytes>, Reply> {
        // A *shared* collection is one that the store keeps between requests. It is used once it is
        // decoded, or has been scanned so often that decoding pays.
        if self.shared::<T>().is_some_and(|it| !it.prefers_scan()) {
            return Ok(None);
        }

        match &self.value {
            Value::Encoded(body, _) if self.scans < SCANS_MAX && self.kind() == Some(T::KIND) => {
                self.scans += 1;
                self.meter.charge(cost::of_scanned_bytes(body.len()))?;
                if let Some(shared) = self.shared::<T>() {
                    shared.count_scan();
                }
                Ok(Some(body.clone()))
            }
            _ => Ok(None),
        }
    }
}
