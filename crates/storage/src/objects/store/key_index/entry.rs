//! The bytes of the entries of the [key index](super), which lists the keys of each partition by
//! keyspace and name. *Registers* are linearizable keys, and *objects* are all others.
//!
//! An entry has an empty value. Its key is eight bytes 0xff, a byte for objects (0xfd) or registers
//! (0xfe), the partition (4 bytes, big-endian), the length of the keyspace's stored name (1 byte),
//! that name, the user's key, and a last byte: 1 for the items of that key, otherwise 0.

use bytes::{Buf, BufMut, Bytes};
use dynamokv_ring::{PartitionId, Token, TokenRange};

use crate::objects::store::RecordKind;
use crate::{Keyspace, ObjectKey};

/// Sorts the entries behind those of tombstones, which begin with a token and share their family.
const BEHIND_TOKENS: [u8; 8] = [0xff; 8];
const OBJECTS: u8 = 0xfd;
const REGISTERS: u8 = 0xfe;

/// The bytes of an entry besides keyspace and key.
const OVERHEAD_BYTES: usize = BEHIND_TOKENS.len() + 1 + size_of::<u32>() + 1 + 1;

/// The number of partitions of equal size into which the index divides the tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Partitions(pub(super) u32);

impl Partitions {
    pub(super) fn of(self, token: Token) -> PartitionId {
        PartitionId(((u128::from(token.0) * u128::from(self.0)) >> u64::BITS) as u32)
    }

    /// Returns the entry of a key. All items of a partition key have the same one.
    pub(super) fn entry(self, kind: RecordKind, key: &ObjectKey) -> Bytes {
        let mut entry = prefix(kind, self.of(key.token()), key.keyspace(), key.key());
        entry.put_u8(key.sort().is_some().into());
        entry.into()
    }

    /// Returns the first entry and the end of the partitions that lie within a range as a whole.
    pub(super) fn within(self, kind: RecordKind, range: TokenRange) -> (Bytes, Bytes) {
        let before = range.first.0.checked_sub(1);
        let first = before.map_or(0, |token| self.of(Token(token)).0 + 1);
        let behind = range.last.0.checked_add(1);
        let end = behind.map_or(self.0, |token| self.of(Token(token)).0);

        let start = |partition| start_of(kind, PartitionId(partition), 0).into();
        (start(first), start(end))
    }
}

/// Returns the first entry and the end of the whole index.
pub(super) fn all() -> (Bytes, Bytes) {
    let at = |byte| [&BEHIND_TOKENS[..], &[byte]].concat().into();
    (at(OBJECTS), at(REGISTERS + 1))
}

/// Returns the bytes with which the entries of the keys with a prefix begin.
pub(super) fn prefix(
    kind: RecordKind,
    partition: PartitionId,
    keyspace: &Keyspace,
    key_prefix: &[u8],
) -> Vec<u8> {
    let name = keyspace.stored_name().as_bytes();

    let mut bytes = start_of(kind, partition, name.len() + key_prefix.len());
    bytes.put_u8(name.len() as u8);
    bytes.put_slice(name);
    bytes.put_slice(key_prefix);
    bytes
}

/// Returns the key that an entry of this keyspace stands for; `None` if the entry is malformed. For
/// the items of a key, that is their [representative](ObjectKey::representative): the item with the
/// least possible sort key.
pub(super) fn key_of(mut entry: Bytes, keyspace: &Keyspace) -> Option<ObjectKey> {
    let has_items = *entry.last()? == 1;
    let key_at = OVERHEAD_BYTES - 1 + keyspace.stored_name().len();
    let key_bytes = entry.len().checked_sub(key_at + 1)?;

    entry.advance(key_at);
    entry.truncate(key_bytes);
    let key = ObjectKey::within(keyspace.clone(), entry).ok()?;
    match has_items {
        true => key.with_sort(&[0][..]).ok(),
        false => Some(key),
    }
}

/// Returns the beginning of a partition's entries, with room for a keyspace and key of `name_bytes`.
fn start_of(kind: RecordKind, partition: PartitionId, name_bytes: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(OVERHEAD_BYTES + name_bytes);
    bytes.put_slice(&BEHIND_TOKENS);
    bytes.put_u8(match kind {
        RecordKind::Object => OBJECTS,
        RecordKind::Register => REGISTERS,
    });
    bytes.put_u32(partition.0);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable() {
        let key = ObjectKey::new("shop", "cart").unwrap();
        let partition = (key.token().0 >> 56) as u8;
        let golden = |kind, last| {
            let start = [&[0xff; 8][..], &[kind, 0, 0, 0, partition]].concat();
            [&start[..], b"\x04shopcart", &[last]].concat()
        };

        let entry = |kind, key: &ObjectKey| Partitions(256).entry(kind, key);
        assert_eq!(entry(RecordKind::Object, &key), golden(0xfd, 0));
        assert_eq!(entry(RecordKind::Register, &key), golden(0xfe, 0));

        let item = key.with_sort("milk").unwrap();
        assert_eq!(entry(RecordKind::Object, &item), golden(0xfd, 1));
        let named = key_of(golden(0xfd, 1).into(), key.keyspace());
        assert_eq!(named, Some(item.representative()));
    }
}
