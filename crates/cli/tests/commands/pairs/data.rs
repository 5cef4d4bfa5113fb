//! The kinds of data, and what each holds after some writes.
//!
//! Each write is one digit: a value, a member, a field or an amount. So the content of any key is a
//! few digits, in whichever form a door returns them.

use dynamokv::api::DataType;
use dynamokv::api::crdt::Kind;

axis! {
    /// What a key holds.
    enum Data {
        /// A plain value with siblings.
        Siblings = "Siblings" in "data-model.md#siblings",
        /// A value in a last-writer-wins keyspace.
        LastWriter = "Last writer" in "data-model.md#last-writer-wins",
        /// A value in a linearizable keyspace.
        Linearizable = "Linearizable" in "data-model.md#linearizable-keyspaces",
        /// A linearizable number, written by increments.
        Increments = "Increments" in "data-model.md#atomic-increments",
        /// The items of one key.
        Items = "Items" in "data-model.md#items",
        /// A CRDT counter.
        Counter = "Counter" in "data-model.md#crdts",
        /// A CRDT set.
        Set = "Set" in "data-model.md#crdts",
        /// A CRDT map whose fields are set to values.
        MapOfBytes = "Map of bytes" in "data-model.md#crdts",
        /// A CRDT map whose fields are added to, like a cart.
        MapOfNumbers = "Map of numbers" in "data-model.md#crdts",
        /// A Redis hash in a linearizable keyspace. Sets, sorted sets and lists are stored in the
        /// same way, as one encoded value.
        Collection = "Redis collection" in "../guides/redis.md#databases-and-keyspaces",
        /// A Redis string in a keyspace with siblings. Other interfaces list, expire and delete it
        /// as a counter.
        RedisString = "Redis string" in "../guides/redis.md#strings-with-siblings",
    }
}

impl Data {
    pub(crate) fn data_type(self) -> DataType {
        match self {
            Self::Siblings
            | Self::LastWriter
            | Self::Linearizable
            | Self::Increments
            | Self::Collection => DataType::Value,
            Self::Items => DataType::Items,
            Self::Counter | Self::RedisString => DataType::Crdt(Kind::Counter),
            Self::Set => DataType::Crdt(Kind::Set),
            Self::MapOfBytes | Self::MapOfNumbers => DataType::Crdt(Kind::Map),
        }
    }

    pub(crate) fn is_crdt(self) -> bool {
        matches!(self.data_type(), DataType::Crdt(_))
    }

    /// Returns whether each write can be removed by itself.
    pub(crate) fn has_parts(self) -> bool {
        self.data_type() != DataType::Value && !matches!(self, Self::Counter | Self::RedisString)
    }

    /// The settings of its keyspace.
    pub(crate) fn settings(self) -> &'static str {
        match self {
            Self::LastWriter => "last-writer",
            Self::Linearizable | Self::Increments | Self::Collection => "linearizable",
            _ => "",
        }
    }

    /// Returns the content of a key that has taken these writes.
    pub(crate) fn after(self, writes: &[u8]) -> String {
        let all = writes.iter().copied();
        let kept = match self {
            Self::LastWriter | Self::Linearizable | Self::RedisString => {
                Vec::from_iter(writes.last().copied())
            }
            Self::Increments | Self::Counter => vec![all.sum()],
            Self::Siblings
            | Self::Items
            | Self::Set
            | Self::MapOfBytes
            | Self::MapOfNumbers
            | Self::Collection => all.collect(),
        };
        content(kept.iter().map(u8::to_string))
    }
}

/// Returns the name of the item or field that has a digit as its value.
pub(crate) fn name_of(digit: u8) -> char {
    char::from(b'a' + digit)
}

/// Returns the digits in what a door has read, in ascending order. A missing counter reads as 0.
pub(crate) fn content(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let bytes = parts.into_iter().flat_map(|part| part.as_ref().to_vec());
    let mut digits = Vec::from_iter(bytes.filter(u8::is_ascii_digit).map(char::from));
    digits.sort_unstable();

    if digits == ['0'] {
        digits.clear();
    }
    String::from_iter(digits)
}
