//! The trait of keys that map to a token, their position on the ring.

use std::hash::Hash;
use std::sync::Arc;

use dynamokv_ring::Token;

/// A key of replicated values.
pub trait Key: Clone + Hash + Ord + Send + Sync + 'static {
    /// Returns its place on the ring, which must be the same on every node and in every release of
    /// the program: for example `Token::of(b"users", &bytes)`.
    fn token(&self) -> Token;
}

macro_rules! keys {
    ($($key:ty),* => |$name:ident| $bytes:expr) => {$(
        impl Key for $key {
            fn token(&self) -> Token {
                let $name = self;
                Token::of(b"", $bytes)
            }
        }
    )*};
}

keys!(String, &'static str, Box<str>, Arc<str> => |text| text.as_bytes());
keys!(Vec<u8>, Box<[u8]>, Arc<[u8]> => |bytes| bytes);
keys!(u32, u64, u128, i32, i64 => |number| &number.to_be_bytes());
