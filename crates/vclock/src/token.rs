//! Context tokens: opaque bytes for clients, bound to one key.
//!
//! A *context* records which writes a client has seen. The client gets the token with a read, and
//! passes it back with its next write.

use alloc::vec::Vec;

use crc::{CRC_32_ISCSI, Crc, Table};
use xxhash_rust::xxh3::xxh3_64;

use crate::wire::Format;
use crate::{CausalContext, Error, varint};

/// Encodes contexts as opaque bytes for clients, and decodes those that come back.
///
/// Layout: format byte, scope (8 bytes, xxh3-64 of keyspace and key), checksum (4 bytes, crc32c of
/// scope and payload), payload (the canonical encoding of the context). Numbers are little-endian.
/// The empty context has no bytes. The checksum detects accidents, not forgery: a client that may
/// write a key may also lie about what it has seen of it.
///
/// ```
/// use dynamokv_vclock::{ActorId, CausalContext, ContextToken, Dot, Epoch, Error};
///
/// let seen = CausalContext::from(Dot::new(ActorId::new(1, Epoch(1)), 1));
/// let token = ContextToken::seal(&seen, b"default", b"cart");
/// assert_eq!(ContextToken::open(&token, b"default", b"cart"), Ok(seen));
/// assert_eq!(ContextToken::open(&token, b"default", b"other"), Err(Error::ForeignContext));
/// ```
#[derive(Debug)]
pub enum ContextToken {}

impl ContextToken {
    /// Returns the token for a client that has seen `context` of `key` in `keyspace`.
    pub fn seal(context: &CausalContext, keyspace: &[u8], key: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        if context.is_empty() {
            return out;
        }
        out.reserve(HEADER_BYTES + USUAL_BYTES + context.marks_bytes_max());
        Format::Token.put(&mut out);
        out.extend(scope(keyspace, key));
        out.extend([0; 4]);
        context.encode(&mut out);
        if let Some((header, payload)) = out.split_first_chunk_mut::<HEADER_BYTES>() {
            let (scope, sum) = header[1..].split_at_mut(8);
            sum.copy_from_slice(&checksum(scope, payload));
        }
        out
    }

    /// Returns the context of `key` in `keyspace` that the client has seen. An empty token is the
    /// empty context.
    ///
    /// # Errors
    /// [`Error::DamagedContext`] if the bytes were cut off or changed, [`Error::ForeignContext`] if
    /// they belong to another key, [`Error::UnknownFormat`] if another version wrote them.
    pub fn open(token: &[u8], keyspace: &[u8], key: &[u8]) -> Result<CausalContext, Error> {
        let mut rest = token;
        if rest.is_empty() {
            return Ok(CausalContext::new());
        }
        Format::Token.take(&mut rest)?;
        let (found_scope, rest) = rest.split_first_chunk::<8>().ok_or(Error::DamagedContext)?;
        let (found_sum, payload) = rest.split_first_chunk::<4>().ok_or(Error::DamagedContext)?;
        if *found_sum != checksum(found_scope, payload) {
            return Err(Error::DamagedContext);
        }
        if *found_scope != scope(keyspace, key) {
            return Err(Error::ForeignContext);
        }
        let context = CausalContext::decode(payload)?;
        // No write could be later than a time at the end of the scale.
        if context.latest().is_some_and(|time| time.0 > u64::MAX / 2) {
            return Err(Error::DamagedContext);
        }
        Ok(context)
    }
}

/// Hashes the keyspace and the key. The length separates `("ab", "c")` from `("a", "bc")`.
fn scope(keyspace: &[u8], key: &[u8]) -> [u8; 8] {
    // One buffer, since setting up an incremental hasher takes longer than hashing.
    let mut short = [0; SHORT_BYTES_MAX];
    if let Some(whole) = short.get_mut(..1 + keyspace.len() + key.len()) {
        whole[0] = keyspace.len() as u8;
        whole[1..=keyspace.len()].copy_from_slice(keyspace);
        whole[1 + keyspace.len()..].copy_from_slice(key);
        return xxh3_64(whole).to_le_bytes();
    }
    let mut whole = Vec::with_capacity(10 + keyspace.len() + key.len());
    varint::put(&mut whole, keyspace.len() as u64);
    whole.extend_from_slice(keyspace);
    whole.extend_from_slice(key);
    xxh3_64(&whole).to_le_bytes()
}

fn checksum(scope: &[u8], payload: &[u8]) -> [u8; 4] {
    let mut digest = CRC32C.digest();
    digest.update(scope);
    digest.update(payload);
    digest.finalize().to_le_bytes()
}

/// Format, scope and checksum.
const HEADER_BYTES: usize = 1 + 8 + 4;
/// Space for the context of three actors, each up to 30 bytes.
const USUAL_BYTES: usize = 96;
/// Scopes up to this size need no allocation, and their varint has one byte.
const SHORT_BYTES_MAX: usize = 128;
/// Processes 16 bytes at a time.
static CRC32C: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_scopes_hash_the_same_layout() {
        for (keyspace, key) in (0..140).flat_map(|length| [(length, 0), (7, length)]) {
            let keyspace = alloc::vec![1; keyspace];
            let key = alloc::vec![2; key];
            let mut whole = Vec::new();
            varint::put(&mut whole, keyspace.len() as u64);
            whole.extend(keyspace.iter().chain(&key));
            assert_eq!(scope(&keyspace, &key), xxh3_64(&whole).to_le_bytes());
        }
    }
}
