//! The value of a Redis key in memory: a string, or a *collection* (hash, set, sorted set or list).
//!
//! A store keeps a value as bytes, the *body*, with a media type that tells its kind. A *record* is
//! one field, member or item in the body. *Work* is estimated CPU time in nanoseconds.
//!
//! A decoded collection keeps the body that it came from, and notes its changes beside it. So an
//! encoding copies most records in runs, and handles only the *edits* one by one.

pub(crate) mod element;
mod hash;
mod list;
mod named;
mod records;
mod scan;
mod sequence;
mod set;
mod sorted_set;

use std::any::Any;
use std::fmt::Debug;

use bytes::Bytes;

pub(crate) use hash::Hash;
pub(crate) use list::List;
pub(crate) use records::Record;
pub(crate) use scan::Scan;
pub(crate) use set::Set;
pub(crate) use sorted_set::{Scored, SortedSet};

use self::records::{Extent, Id};
use crate::cost;

/// The media type of a collection is this, and the name of its kind.
const MEDIA_TYPE_PREFIX: &str = "application/vnd.dynamokv.";

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum Kind {
    String,
    Hash,
    Set,
    SortedSet,
    List,
}

impl Kind {
    pub(crate) fn of(media_type: Option<&str>) -> Self {
        let name = media_type.and_then(|name| name.strip_prefix(MEDIA_TYPE_PREFIX));
        let kind = name.and_then(|name| Self::named(name.as_bytes()));
        kind.unwrap_or(Self::String)
    }

    /// Returns the kind that a reply to `TYPE` names.
    pub fn named(name: &[u8]) -> Option<Self> {
        let kinds = [
            Self::Hash,
            Self::Set,
            Self::SortedSet,
            Self::List,
            Self::String,
        ];
        kinds
            .into_iter()
            .find(|kind| kind.name().as_bytes() == name)
    }

    /// The reply to `TYPE`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::List => "list",
        }
    }
}

/// A decoded hash, set, sorted set or list.
pub(crate) trait Collection: Any + Debug + Send + Sync {
    /// Returns its sizes: the records, the bytes of its encoding and of the body that it keeps, the
    /// edits, and the *slots* that it has allocated for added records.
    fn extent(&self) -> Extent;

    fn encode(&self) -> Bytes;

    fn len(&self) -> usize {
        self.extent().len
    }

    /// The bytes of the encoding.
    fn size(&self) -> usize {
        self.extent().size
    }

    /// The work of one pass over the records. A clone costs that, and an encoding also copies the
    /// bytes.
    fn passing_work(&self) -> u64 {
        let extent = self.extent();
        cost::of_visits(extent.edits) + extent.len as u64
    }

    /// Returns whether the collection differs so little from the body it was decoded from that
    /// decoding it anew would gain little.
    fn is_fresh(&self) -> bool {
        const EDITS_MAX: usize = 1_024;

        let extent = self.extent();
        extent.edits <= EDITS_MAX && extent.stored_size <= 2 * extent.size
    }
}

/// A type of collection.
pub(crate) trait Decode: Collection + Clone + Default {
    const KIND: Kind;
    /// The work of decoding one field, member or item.
    const DECODING_WORK: u64;

    /// Takes one record off the front of `body`. Returns `None` if it is cut off.
    fn take_record<'a>(body: &mut &'a [u8]) -> Option<Record<'a>>;

    /// Returns the collection of the records that a [`Scan`] has chosen, or `None` if they are
    /// invalid. One that lacks records of the body is only for reading.
    fn decode(body: Bytes, ids: Vec<Id>) -> Option<Self>;
}

/// What a key has.
#[derive(Debug)]
pub(crate) enum Value {
    Missing,
    /// The body and media type of a string, or of a collection that no command has looked into.
    Encoded(Bytes, Option<String>),
    /// A collection. An empty one is as good as missing.
    Decoded {
        kind: Kind,
        collection: Box<dyn Collection>,
    },
}

impl Value {
    pub(crate) fn decoded<T: Decode>(collection: T) -> Self {
        Self::Decoded {
            kind: T::KIND,
            collection: Box::new(collection),
        }
    }

    /// Returns `None` if the key does not exist.
    pub(crate) fn kind(&self) -> Option<Kind> {
        match self {
            Self::Missing => None,
            Self::Encoded(_, media_type) => Some(Kind::of(media_type.as_deref())),
            Self::Decoded {
                kind, collection, ..
            } => (collection.len() > 0).then_some(*kind),
        }
    }

    /// Returns the body and media type, or `None` if the key does not exist.
    pub(crate) fn to_encoded(&self) -> Option<(Bytes, Option<String>)> {
        match self {
            Self::Missing => None,
            Self::Encoded(body, media_type) => Some((body.clone(), media_type.clone())),
            Self::Decoded { collection, .. } => {
                let media_type = [MEDIA_TYPE_PREFIX, self.kind()?.name()].concat();
                Some((collection.encode(), Some(media_type)))
            }
        }
    }

    /// Returns the same as [`Self::to_encoded`], without a copy of the media type.
    pub(crate) fn into_encoded(self) -> Option<(Bytes, Option<String>)> {
        match self {
            Self::Encoded(body, media_type) => Some((body, media_type)),
            other => other.to_encoded(),
        }
    }

    /// The memory that the added elements of a collection take beside their bytes.
    #[cfg(feature = "scripts")]
    pub(crate) fn overhead_bytes(&self) -> usize {
        const SLOT_BYTES: usize = 96;

        match self {
            Self::Decoded { collection, .. } => collection.extent().slots * SLOT_BYTES,
            _ => 0,
        }
    }

    pub(crate) fn encoding_work(&self) -> u64 {
        match self {
            Self::Decoded { collection, .. } => {
                collection.passing_work() + cost::of_bytes(collection.size())
            }
            _ => 0,
        }
    }
}
