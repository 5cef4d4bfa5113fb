//! Remembers the cursors of `SSCAN` and `HSCAN` in a keyspace with siblings, where sets and hashes
//! are read page by page.
//!
//! A page begins at a name, but clients hold a cursor as an integer. So a cursor is the hash of
//! that name, and the port remembers the last ones. It means the same at each port that knows it.

use std::collections::VecDeque;

use bytes::Bytes;
use dynamokv_ring::Token;
use parking_lot::Mutex;

use crate::listing::HIDDEN_BITS;

const CURSORS_MAX: usize = 4_096;
const BYTES_MAX: usize = 4 << 20;

/// The recent cursors of a port, the newest first.
#[derive(Default)]
pub(crate) struct Cursors(Mutex<VecDeque<Cursor>>);

struct Cursor {
    number: u64,
    keyspace: String,
    key: Vec<u8>,
    from: Bytes,
}

impl Cursors {
    /// Returns the cursor of the page that begins at `from`. It is never 0.
    pub(super) fn insert(&self, keyspace: &str, key: &[u8], from: &[u8]) -> u64 {
        // The low bits are dropped, so that JavaScript can hold the number. 0 would end the scan.
        let number = (Token::of(key, from).0 >> HIDDEN_BITS).max(1);
        let mut cursors = self.0.lock();
        cursors.push_front(Cursor {
            number,
            keyspace: keyspace.to_owned(),
            key: key.to_vec(),
            from: Bytes::copy_from_slice(from),
        });

        let mut bytes = 0;
        let fitting = cursors.iter().take(CURSORS_MAX).take_while(|cursor| {
            bytes += cursor.key.len() + cursor.from.len();
            bytes <= BYTES_MAX
        });
        let kept = fitting.count();
        cursors.truncate(kept);
        number
    }

    /// Returns the name at which the page of a cursor begins.
    pub(super) fn find(&self, keyspace: &str, key: &[u8], number: u64) -> Option<Bytes> {
        let is_it = |it: &&Cursor| it.number == number && it.keyspace == keyspace && it.key == key;
        self.0.lock().iter().find(is_it).map(|it| it.from.clone())
    }
}
