//! The key of an object, and its encoding as a key of the engine.
//!
//! The *token* is the hash that places a key on the ring. A keyspace that is emptied continues in a
//! new *incarnation*, whose number is part of its stored name.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use dynamokv_ring::Token;

use crate::objects::keyspace::Keyspace;
use crate::{Error, KEY_BYTES_MAX, Result, crdt};

const TOKEN_BYTES: usize = 8;

/// Key of an object: token on the ring, keyspace, and the user's bytes. Cheap to clone.
///
/// An **item** has a sort key too. All items of a partition key have its token, so they have the
/// same owners, and one contiguous scan reads them in the order of their sort keys.
///
/// The order is that of the encoding: by token first, so that a token range is one contiguous scan.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ObjectKey {
    token: Token,
    keyspace: Keyspace,
    key: Bytes,
    /// Behind a pointer, so that other keys stay small.
    sort: Option<Arc<Bytes>>,
}

/// Ends the keyspace in the [name](ObjectKey::name) of an item. No keyspace has this character.
const ITEMS: u8 = b'/';

const LENGTH_BYTES: usize = 4;

impl ObjectKey {
    /// Creates a key and computes its token.
    ///
    /// # Errors
    /// [`Error::InvalidName`] for the keyspace, [`Error::KeyLength`] if the key is empty or too
    /// long.
    pub fn new(keyspace: &str, key: impl Into<Bytes>) -> Result<Self> {
        Self::within(Keyspace::new(keyspace)?, key)
    }

    /// Creates a key in a keyspace that was checked before.
    ///
    /// # Errors
    /// [`Error::KeyLength`] if the key is empty or too long.
    pub fn within(keyspace: Keyspace, key: impl Into<Bytes>) -> Result<Self> {
        let key = key.into();
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return Err(Error::KeyLength {
                bytes: key.len(),
                limit: KEY_BYTES_MAX,
            });
        }
        let token = Token::of(keyspace.as_str().as_bytes(), &key);
        Ok(Self {
            token,
            keyspace,
            key,
            sort: None,
        })
    }

    /// Creates the key of an item. Partition key and sort key have at most [`KEY_BYTES_MAX`]
    /// together.
    ///
    /// # Errors
    /// As for [`new`](Self::new), and [`Error::SortKeyLength`] if the sort key is empty or too long.
    pub fn item(
        keyspace: &str,
        partition_key: impl Into<Bytes>,
        sort_key: impl Into<Bytes>,
    ) -> Result<Self> {
        Self::new(keyspace, partition_key)?.with_sort(sort_key)
    }

    /// Returns the key of the item with this sort key under the same partition key.
    ///
    /// # Errors
    /// [`Error::SortKeyLength`] if the sort key is empty or too long.
    pub fn with_sort(&self, sort_key: impl Into<Bytes>) -> Result<Self> {
        let sort = sort_key.into();
        let limit = KEY_BYTES_MAX - self.key.len();
        if !(1..=limit).contains(&sort.len()) {
            return Err(Error::SortKeyLength {
                bytes: sort.len(),
                limit,
            });
        }
        Ok(Self {
            sort: Some(sort.into()),
            ..self.clone()
        })
    }

    /// Returns the same key in another keyspace, or in another incarnation of its own.
    #[must_use]
    pub fn moved_to(self, keyspace: Keyspace) -> Self {
        let token = match keyspace.as_str() {
            name if name == self.keyspace.as_str() => self.token,
            name => Token::of(name.as_bytes(), &self.key),
        };
        Self {
            token,
            keyspace,
            ..self
        }
    }

    /// Token on the ring.
    #[must_use]
    pub fn token(&self) -> Token {
        self.token
    }

    /// The keyspace.
    #[must_use]
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// The user's bytes; of an item, the partition key.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// The sort key of an item; `None` for any other object.
    #[must_use]
    pub fn sort(&self) -> Option<&Bytes> {
        self.sort.as_deref()
    }

    /// Returns the key by which a listing names this one. All items of a partition key have the
    /// same: the item with the least sort key.
    #[doc(hidden)]
    #[must_use]
    pub fn representative(&self) -> Self {
        let least = self.sort().and_then(|_| self.with_sort(&[0][..]).ok());
        least.unwrap_or_else(|| self.clone())
    }

    /// Returns a keyspace and a key that no other object has: the name of the object on disk, in
    /// messages between nodes, and in hashes.
    ///
    /// Those of an item are its keyspace with a `/` behind it, and `[length of the partition key, 4
    /// bytes big-endian][partition key][sort key]`. Releases without items refuse such a keyspace,
    /// so they never take an item for an ordinary object.
    #[must_use]
    pub fn name(&self) -> (Cow<'_, str>, Cow<'_, Bytes>) {
        let keyspace = self.keyspace.stored_name();
        match &self.sort {
            None => (Cow::Borrowed(keyspace), Cow::Borrowed(&self.key)),
            Some(sort) => {
                let mut name = BytesMut::with_capacity(LENGTH_BYTES + self.key.len() + sort.len());
                put_item(&mut name, &self.key, sort);
                let keyspace = [keyspace, "/"].concat();
                (Cow::Owned(keyspace), Cow::Owned(name.freeze()))
            }
        }
    }

    /// Returns the key of the object with this [name](Self::name).
    ///
    /// # Errors
    /// As for [`item`](Self::item), and [`Error::InvalidObjectKey`] if no item has the name.
    pub fn from_name(keyspace: &str, key: Bytes) -> Result<Self> {
        let Some(keyspace) = keyspace.strip_suffix(char::from(ITEMS)) else {
            return Self::within(Keyspace::from_stored_name(keyspace)?, key);
        };
        let parts = key.split_first_chunk::<LENGTH_BYTES>();
        let parts = parts.and_then(|(length, rest)| {
            let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
            rest.split_at_checked(length)
        });
        let Some((partition_key, sort_key)) = parts else {
            return Err(invalid(&key));
        };
        let keyspace = Keyspace::from_stored_name(keyspace)?;
        Self::within(keyspace, key.slice_ref(partition_key))?.with_sort(key.slice_ref(sort_key))
    }

    /// Encodes the key: `[token, 8 bytes big-endian][length of the keyspace, 1
    /// byte][keyspace][key]`, with the keyspace and the key of its [name](Self::name).
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.encoded_len());
        self.encode_into(&mut out);
        out.into()
    }

    /// As [`encode`](Self::encode), for one look-up. Short keys need no heap allocation.
    #[doc(hidden)]
    pub fn with_encoded<R>(&self, read: impl FnOnce(&[u8]) -> R) -> R {
        const SHORT_BYTES_MAX: usize = 128;
        if self.encoded_len() > SHORT_BYTES_MAX {
            return read(&self.encode());
        }
        let mut buffer = [0; SHORT_BYTES_MAX];
        let mut rest = buffer.as_mut_slice();
        self.encode_into(&mut rest);
        let length = SHORT_BYTES_MAX - rest.len();
        read(&buffer[..length])
    }

    /// The encoding of the items of this partition key, without their sort keys.
    pub(crate) fn items_prefix(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.encoded_len() + 1 + LENGTH_BYTES);
        self.encode_item(&[], &mut out);
        out.freeze()
    }

    fn encoded_len(&self) -> usize {
        let sort = self.sort.as_ref();
        let item = sort.map_or(0, |sort| 1 + LENGTH_BYTES + sort.len());
        TOKEN_BYTES + 1 + self.keyspace.stored_name().len() + self.key.len() + item
    }

    fn encode_into(&self, out: &mut impl BufMut) {
        if let Some(sort) = &self.sort {
            return self.encode_item(sort, out);
        }
        let keyspace = self.keyspace.stored_name().as_bytes();
        out.put_u64(self.token.0);
        // A name has at most `NAME_BYTES_MAX`, and its incarnation 22 bytes.
        out.put_u8(keyspace.len() as u8);
        out.put_slice(keyspace);
        out.put_slice(&self.key);
    }

    fn encode_item(&self, sort: &[u8], out: &mut impl BufMut) {
        let keyspace = self.keyspace.stored_name().as_bytes();
        out.put_u64(self.token.0);
        out.put_u8(keyspace.len() as u8 + 1);
        out.put_slice(keyspace);
        out.put_u8(ITEMS);
        put_item(out, &self.key, sort);
    }

    /// Decodes the result of [`encode`](Self::encode). The token must be that of the key.
    ///
    /// # Errors
    /// [`Error::InvalidObjectKey`] for anything else.
    pub fn decode(bytes: &Bytes) -> Result<Self> {
        let parse = || {
            let (token, rest) = bytes.split_first_chunk::<TOKEN_BYTES>()?;
            let (length, rest) = rest.split_first()?;
            let (keyspace, key) = rest.split_at_checked(usize::from(*length))?;
            let keyspace = std::str::from_utf8(keyspace).ok()?;
            let decoded = Self::from_name(keyspace, bytes.slice_ref(key)).ok()?;
            (decoded.token.0 == u64::from_be_bytes(*token)).then_some(decoded)
        };
        parse().ok_or_else(|| invalid(bytes))
    }
}

/// Returns the [stored name](Keyspace::stored_name) of the keyspace in an encoded key, even if the
/// rest is damaged.
pub fn keyspace_in(encoded: &[u8]) -> Option<&str> {
    let (length, rest) = encoded.get(TOKEN_BYTES..)?.split_first()?;
    let name = rest.get(..usize::from(*length))?;
    std::str::from_utf8(name.strip_suffix(&[ITEMS]).unwrap_or(name)).ok()
}

/// Appends the key in the name of an item.
fn put_item(out: &mut impl BufMut, partition_key: &[u8], sort_key: &[u8]) {
    // The constructors limit the length to `KEY_BYTES_MAX`.
    out.put_u32(partition_key.len() as u32);
    out.put_slice(partition_key);
    out.put_slice(sort_key);
}

fn invalid(bytes: &Bytes) -> Error {
    Error::InvalidObjectKey {
        bytes: bytes.slice(..bytes.len().min(32)),
    }
}

impl PartialOrd for ObjectKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ObjectKey {
    fn cmp(&self, other: &Self) -> Ordering {
        let [ours, theirs] = [self, other].map(|key| (&key.keyspace, &key.key));
        self.token
            .cmp(&other.token)
            .then_with(|| match (&self.sort, &other.sort) {
                (None, None) => ours.cmp(&theirs),
                (Some(first), Some(second)) if ours == theirs => first.cmp(second),
                _ => self.encode().cmp(&other.encode()),
            })
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.keyspace, Shown(&self.key))?;
        let Some(sort) = &self.sort else {
            return Ok(());
        };

        // The sort key of a CRDT's element has a prefix and a kind, which are not shown.
        match sort.strip_prefix(crdt::SORT_PREFIX) {
            Some([_kind, name @ ..]) => write!(f, "{{{}}}", Shown(name)),
            _ => write!(f, "[{}]", Shown(sort)),
        }
    }
}

/// Displays a user's bytes, escaped and cut to their beginning.
struct Shown<'a>(&'a [u8]);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_BYTES_MAX: usize = 64;
        let Self(bytes) = self;
        let shown = &bytes[..bytes.len().min(SHOWN_BYTES_MAX)];
        write!(f, "{}", shown.escape_ascii())?;
        if shown.len() < bytes.len() {
            write!(f, "... ({} bytes)", bytes.len())
        } else {
            Ok(())
        }
    }
}

impl fmt::Debug for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ObjectKey({self})")
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::name::NameKind;

    fn object_key() -> impl Strategy<Value = ObjectKey> {
        let sort = prop::option::of(vec(any::<u8>(), 1..4));
        let keyspace = ("[a-c-]{1,3}", prop_oneof![Just(0), 0_u64..12]);
        (keyspace, vec(any::<u8>(), 1..20), sort).prop_map(|((name, number), key, sort)| {
            let first = ObjectKey::new(&name, key).unwrap();
            let key = first
                .clone()
                .moved_to(first.keyspace().in_incarnation(number));
            assert_eq!(key.token(), first.token());
            match sort {
                Some(sort) => key.with_sort(sort).unwrap(),
                None => key,
            }
        })
    }

    proptest! {
        #[test]
        fn encoding_round_trips_and_keeps_the_order(a in object_key(), mut b in object_key(), tie in any::<bool>()) {
            prop_assert_eq!(&ObjectKey::decode(&a.encode()).unwrap(), &a);
            if tie {
                b.token = a.token; // Random tokens are hardly ever equal.
            }
            prop_assert_eq!(a.cmp(&b), a.encode().cmp(&b.encode()));
        }

        #[test]
        fn items_lie_together_in_the_order_of_their_sort_keys(
            of in object_key(),
            sort in [vec(any::<u8>(), 1..4), vec(any::<u8>(), 1..4)],
            other in object_key(),
        ) {
            let items = sort.clone().map(|sort| of.with_sort(sort).unwrap());
            let [a, b] = &items;
            prop_assert_eq!(a.cmp(b), sort[0].cmp(&sort[1]));
            prop_assert_eq!(a.token(), of.token());
            let is_item = other.sort().is_some()
                && (other.keyspace(), other.key()) == (of.keyspace(), of.key());
            for key in items.iter().chain([&other]) {
                let within = key.encode().starts_with(&of.items_prefix());
                prop_assert_eq!(within, is_item || *key != other);
                let encoded = key.encode();
                prop_assert_eq!(keyspace_in(&encoded), Some(key.keyspace().stored_name()));
                let (keyspace, name) = key.name();
                let named = ObjectKey::from_name(&keyspace, name.into_owned());
                prop_assert_eq!(&named.unwrap(), key);
            }
        }

        #[test]
        fn the_encoding_is_the_same_on_the_stack_at_every_length(length in 1_usize..300) {
            let key = ObjectKey::new("default", vec![7; length]).unwrap();
            key.with_encoded(|encoded| assert_eq!(encoded, key.encode()));
        }

        #[test]
        fn arbitrary_bytes_never_decode_to_another_key(bytes in vec(any::<u8>(), 0..40)) {
            let bytes = Bytes::from(bytes);
            if let Ok(key) = ObjectKey::decode(&bytes) {
                prop_assert_eq!(key.encode(), bytes);
            }
        }
    }

    #[test]
    fn errors_name_the_limits_of_keys_and_keyspaces() {
        assert!(ObjectKey::new("default", vec![0; KEY_BYTES_MAX]).is_ok());
        let error = ObjectKey::new("default", vec![0; KEY_BYTES_MAX + 1]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "key of 65537 bytes: 1..=65536 bytes are allowed"
        );
        assert!(matches!(
            ObjectKey::new("default", ""),
            Err(Error::KeyLength { bytes: 0, .. })
        ));
        let partition = ObjectKey::new("default", vec![0; KEY_BYTES_MAX - 2]).unwrap();
        assert!(partition.with_sort("ab").is_ok());
        let error = partition.with_sort("abc").unwrap_err();
        assert_eq!(
            error.to_string(),
            "sort key of 3 bytes: 1..=2 bytes are allowed beside this partition key"
        );
        assert!(matches!(
            partition.with_sort(""),
            Err(Error::SortKeyLength { bytes: 0, .. })
        ));
        assert!(Keyspace::new(&"k".repeat(64)).is_ok());
        for wrong in ["", "Upper", "white space", "slash/", "ünï", &"k".repeat(65)] {
            assert!(
                matches!(
                    Keyspace::new(wrong),
                    Err(Error::InvalidName {
                        kind: NameKind::Keyspace,
                        ..
                    })
                ),
                "{wrong}"
            );
        }
    }

    #[test]
    fn the_encoding_is_stable() {
        let key = ObjectKey::new("default", "user:1").unwrap();
        let mut expected = key.token().0.to_be_bytes().to_vec();
        expected.extend(b"\x07defaultuser:1");
        assert_eq!(key.encode(), expected);
        assert_eq!(key.to_string(), "default/user:1");
        let item = ObjectKey::item("default", "user:1", "post:7").unwrap();
        let mut expected = key.token().0.to_be_bytes().to_vec();
        expected.extend(b"\x08default/\0\0\0\x06user:1post:7");
        assert_eq!(item.encode(), expected);
        assert_eq!(item.to_string(), "default/user:1[post:7]");
    }
}
