//! The cursor of a listing: an encoded key of the listed keyspace.
//!
//! The keys of all keyspaces lie mixed on the ring, so a scan usually stops at a key that the
//! caller may not read. Its *token*, the hash that is its position on the ring, must stay hidden
//! too, because a short key can be guessed from it. The cursor is therefore a key that the caller
//! was given, or a made-up key at a token whose lower bits are zero.

use bytes::Bytes;
use dynamokv_api::ListKeys;
use dynamokv_ring::Token;
use dynamokv_storage::{Keyspace, ObjectKey};

/// Returns the key after which the next page starts, for a page that has scanned from `start` to
/// `end` and whose last key is `given`. Less than a quarter of that range is scanned again.
///
/// Returns `None` if no such key would advance the listing: the page must scan further.
pub fn resume_after(
    listed: &Keyspace,
    start: Token,
    given: Option<&ObjectKey>,
    end: &ObjectKey,
) -> Option<ObjectKey> {
    let round = round_token_between(start, end.token());
    let made_up = round.and_then(|token| key_at(listed, token));
    made_up.max(given.cloned())
}

/// Decodes a cursor of `listed`; `None` is the start.
///
/// # Errors
/// The message for the caller, if the cursor is malformed or belongs to another keyspace.
pub(crate) fn decode(cursor: &Bytes, listed: &Keyspace) -> Result<Option<ObjectKey>, String> {
    if cursor.is_empty() {
        return Ok(None);
    }
    // The caller may give a token in place of a key, as `SCAN` of Redis does.
    if let Some(Ok(token)) = cursor
        .strip_prefix(ListKeys::TOKEN_PREFIX)
        .map(TryInto::try_into)
    {
        let token = Token(u64::from_be_bytes(token));
        return Ok(key_at(listed, token).filter(|_| token > Token::MIN));
    }
    let after = ObjectKey::decode(cursor)
        .map_err(|_| "cursor: malformed; pass back the cursor of the last page")?;
    let keyspace = after.keyspace();
    if keyspace != listed {
        return Err(format!("cursor: it belongs to keyspace {keyspace}"));
    }
    Ok(Some(after))
}

/// Returns a token in the last quarter between two others, with all lower bits zero.
fn round_token_between(start: Token, end: Token) -> Option<Token> {
    let last = end.0.checked_sub(1)?;
    let hidden_bits = last
        .checked_sub(start.0)?
        .checked_ilog2()?
        .saturating_sub(2);
    Some(Token(last >> hidden_bits << hidden_bits))
}

/// Returns the key of 8 bytes that has this token. For that length, XXH3 swaps the halves of the
/// key, combines it by XOR with a mask that depends on the keyspace, and mixes it reversibly.
fn key_at(keyspace: &Keyspace, token: Token) -> Option<ObjectKey> {
    let mask = unmix(Token::of(keyspace.as_str().as_bytes(), &[0; 8]));
    let key = (unmix(token) ^ mask).rotate_left(32).to_le_bytes();
    ObjectKey::within(keyspace.clone(), key.to_vec()).ok()
}

/// Reverses the steps by which XXH3 mixes 8 bytes.
fn unmix(Token(mut bits): Token) -> u64 {
    /// Inverse of XXH3's multiplier, modulo 2^64.
    const INVERSE: u64 = 0x02ab_9c72_0d10_24ad;
    bits ^= (bits >> 28) ^ (bits >> 56);
    bits = bits.wrapping_mul(INVERSE);
    bits ^= (bits >> 35) + 8;
    bits = bits.wrapping_mul(INVERSE);
    // The first step restores its input when it is applied 64 times.
    (1..64).fold(bits, |bits, _| {
        bits ^ bits.rotate_left(49) ^ bits.rotate_left(24)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn keyspace(name: &str) -> Keyspace {
        Keyspace::new(name).unwrap()
    }

    proptest! {
        #[test]
        fn every_token_has_a_key_in_every_keyspace(name in "[a-z]{1,64}", token: u64) {
            prop_assert_eq!(key_at(&keyspace(&name), Token(token)).unwrap().token().0, token);
        }

        #[test]
        fn a_page_without_keys_advances_to_a_round_token(start: u64, span: u64, shift in 0..64_u32) {
            let ours = keyspace("ours");
            let other = keyspace("other");
            let span = (span >> shift).min(u64::MAX - start);
            let end = key_at(&other, Token(start + span)).unwrap();
            let start = key_at(&ours, Token(start)).unwrap();
            let after = resume_after(&ours, start.token(), None, &end);
            prop_assert_eq!(after.is_some(), span > 1);
            if let Some(after) = after {
                prop_assert!(start < after && after < end);
                prop_assert!(end.token().0 - after.token().0 <= span.div_ceil(4));
                prop_assert!(after.token().0.trailing_zeros() + 3 >= span.ilog2());
                prop_assert_eq!(after.keyspace(), &ours);

                let mut next = ListKeys::default();
                next.cursor = after.encode();
                prop_assert_eq!(next.position(), Some(after.token().0));
            }
        }
    }

    #[test]
    fn a_cursor_continues_the_listing_it_came_from_and_no_other() {
        let after = ObjectKey::new("ours", "key").unwrap();
        let cursor = after.encode();
        assert_eq!(decode(&cursor, &keyspace("ours")), Ok(Some(after)));
        let refused = decode(&cursor, &keyspace("other")).unwrap_err();
        assert_eq!(refused, "cursor: it belongs to keyspace ours");

        for cut in 1..cursor.len() {
            let cut = cursor.slice(..cut);
            assert!(decode(&cut, &keyspace("ours")).is_err(), "{cut:?}");
        }
        assert_eq!(decode(&Bytes::new(), &keyspace("ours")), Ok(None));
    }
}
