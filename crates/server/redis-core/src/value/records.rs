//! Holds the fields, members or items of a Redis collection as they are encoded, so that a change
//! of a few needs no copy of the others.
//!
//! A *record* is one of them, and the *body* is the stored value that has them all. Records that
//! commands add are kept apart, in numbered *slots*. A collection keeps only the [`Id`]s of its
//! records in order. With a `Bytes` for each record, a collection of short elements would take over
//! thirty times the size of its body.

use bytes::Bytes;

use super::element;

/// The offset of a record in the stored body, or the length of that plus the slot of an added one.
pub(crate) type Id = u32;

/// The start of a record in a stored body.
#[derive(Clone, Copy)]
pub(crate) struct Record<'a> {
    pub(super) head: &'a [u8],
    pub(crate) name: &'a [u8],
}

impl Record<'_> {
    /// Returns whether it has this name. The last and the first 4 bytes are compared first, since
    /// they tell most names apart without a call of `memcmp`.
    #[inline]
    pub(crate) fn is_named(&self, name: &[u8]) -> bool {
        self.name.last_chunk::<4>() == name.last_chunk()
            && self.name.first_chunk::<4>() == name.first_chunk()
            && self.name == name
    }
}

/// How large a collection is.
pub(crate) struct Extent {
    /// The number of records.
    pub(super) len: usize,
    /// The bytes of the encoding.
    pub(super) size: usize,
    /// The number of added elements for which it has memory.
    #[cfg_attr(not(feature = "scripts"), expect(dead_code))]
    pub(super) slots: usize,
    /// The number of records that an encoding handles one by one. It copies the others in runs.
    pub(super) edits: usize,
    /// The bytes of the stored body that it keeps.
    pub(super) stored_size: usize,
}

/// Records that lie side by side, and are copied at once.
#[derive(Clone, Copy)]
struct Run {
    first: Id,
    last: Id,
    /// The next record of the collection continues the run if its id is below this.
    limit: Id,
}

/// Each record has `HEAD` bytes and then `ELEMENTS` elements, of which the first is its name.
#[derive(Clone, Debug, Default)]
pub(super) struct Records<const HEAD: usize, const ELEMENTS: usize> {
    stored: Bytes,
    added: Vec<Bytes>,
    free_slots: Vec<usize>,
    /// The stored records that are removed.
    removed: Vec<Id>,
    /// Whether the collection has its stored records in another order than the body.
    is_shuffled: bool,
    size: usize,
}

impl<const HEAD: usize, const ELEMENTS: usize> Records<HEAD, ELEMENTS> {
    /// Takes a record off the front of `body`. Returns `None` if it is cut off.
    #[inline]
    pub(super) fn take<'a>(body: &mut &'a [u8]) -> Option<Record<'a>> {
        let head = body.split_off(..HEAD)?;
        let name = element::take(body)?;
        for _ in 1..ELEMENTS {
            element::take(body)?;
        }
        Some(Record { head, name })
    }

    pub(super) fn new(stored: Bytes) -> Self {
        Self {
            size: stored.len(),
            stored,
            ..Self::default()
        }
    }

    /// Returns the extent of a collection that orders `len` of these records.
    pub(super) fn extent(&self, len: usize) -> Extent {
        Extent {
            len,
            size: self.size,
            slots: self.slots(),
            edits: match self.is_shuffled {
                true => len,
                false => self.slots() + self.removed.len(),
            },
            stored_size: self.stored.len(),
        }
    }

    /// Takes note of the order that a collection has given the stored records by sorting them.
    pub(super) fn note_order(&mut self, ids: impl Iterator<Item = Id>) {
        self.is_shuffled = !ids.is_sorted();
    }

    /// The most added records that there have been at a time.
    pub(super) fn slots(&self) -> usize {
        self.added.len()
    }

    /// Returns `None` for a stored record. The slot of a removed one is used again.
    pub(super) fn slot(&self, id: Id) -> Option<usize> {
        (id as usize).checked_sub(self.stored.len())
    }

    pub(super) fn head(&self, id: Id) -> [u8; HEAD] {
        self.find(id).1.first_chunk().copied().unwrap_or([0; HEAD])
    }

    pub(super) fn name(&self, id: Id) -> &[u8] {
        self.element(id, 0)
    }

    /// Returns a test for the records with this name. A name is stored behind its length, whose
    /// first byte has the low 7 bits of that, and so rules out most records at once.
    pub(super) fn has_name(&self, name: &[u8]) -> impl Fn(&Id) -> bool {
        let stored = &self.stored[..];
        move |&id| match stored.get(id as usize + HEAD) {
            Some(byte) if (byte ^ name.len() as u8) & 0x7f != 0 => false,
            _ => self.is_name(id, name),
        }
    }

    /// Not inlined, so that the loop around [`Self::has_name`] stays in registers.
    #[inline(never)]
    fn is_name(&self, id: Id, name: &[u8]) -> bool {
        let own = self.name(id);
        own.last() == name.last() && own == name
    }

    /// Returns an element without a copy.
    pub(super) fn share(&self, id: Id, position: usize) -> Bytes {
        self.find(id).0.slice_ref(self.element(id, position))
    }

    pub(super) fn add(&mut self, head: [u8; HEAD], elements: [&[u8]; ELEMENTS]) -> Id {
        let size = HEAD + elements.iter().map(element::size).sum::<usize>();
        let mut record = Vec::with_capacity(size);
        record.extend(head);
        for element in elements {
            element::put(element, &mut record);
        }
        self.size += size;

        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.added.push(Bytes::new());
            self.added.len() - 1
        });
        self.added[slot] = record.into();
        (self.stored.len() + slot) as Id
    }

    pub(super) fn remove(&mut self, id: Id) {
        self.size -= self.record(id).len();
        if let Some(slot) = self.slot(id) {
            self.added[slot] = Bytes::new();
            self.free_slots.push(slot);
        } else {
            self.removed.push(id);
        }
    }

    /// Returns the body that has all records in this order.
    pub(super) fn encode(&self, ids: impl Iterator<Item = Id>) -> Bytes {
        let mut removed = self.removed.clone();
        removed.sort_unstable();

        // Stored records that are still in their order are copied as one run, up to the next
        // removed one. An added or shuffled record is a run by itself.
        let run_from = |first: Id| {
            let next_gap = removed.get(removed.partition_point(|id| *id < first));
            let limit = match self.is_shuffled || self.slot(first).is_some() {
                true => 0,
                false => next_gap.copied().unwrap_or(self.stored.len() as Id),
            };
            Run {
                first,
                last: first,
                limit,
            }
        };

        let mut body = Vec::with_capacity(self.size);
        let mut put = |run: Run| {
            let len = (run.last - run.first) as usize + self.record(run.last).len();
            body.extend_from_slice(&self.find(run.first).1[..len]);
        };
        let last_run = ids.fold(None, |run: Option<Run>, id| match run {
            Some(run) if id < run.limit => Some(Run { last: id, ..run }),
            ended => {
                ended.into_iter().for_each(&mut put);
                Some(run_from(id))
            }
        });
        last_run.into_iter().for_each(put);
        body.into()
    }

    fn element(&self, id: Id, position: usize) -> &[u8] {
        let mut rest = &self.find(id).1[HEAD..];
        let mut elements = std::iter::from_fn(|| element::take(&mut rest));
        elements.nth(position).unwrap_or_default()
    }

    fn record(&self, id: Id) -> &[u8] {
        let bytes = self.find(id).1;
        let mut rest = bytes;
        Self::take(&mut rest);
        &bytes[..bytes.len() - rest.len()]
    }

    /// Returns the buffer of a record, and its bytes from that record on.
    fn find(&self, id: Id) -> (&Bytes, &[u8]) {
        match self.slot(id) {
            Some(slot) => (&self.added[slot], &self.added[slot]),
            None => (&self.stored, &self.stored[id as usize..]),
        }
    }
}
