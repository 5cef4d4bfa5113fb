//! The table: which cells are refused, and why.

use super::data::Data;
use super::doors::{Door, NO_CALL};
use super::events::Event;

/// Why a cell does not work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// The answer of the door has one of these.
    words: &'static [&'static str],
    /// The note in the manual.
    pub(crate) reason: &'static str,
}

impl Refusal {
    pub(crate) fn is_in(self, answer: &str) -> bool {
        self.words.iter().any(|words| answer.contains(words))
    }
}

/// Returns `None` for a cell that works.
pub(crate) fn of(data: Data, event: Event, door: Door) -> Option<Refusal> {
    use Data::{
        Collection, Counter, Increments, Items, LastWriter, Linearizable, MapOfBytes, MapOfNumbers,
        RedisString, Set, Siblings,
    };

    let is_redis = door == Door::Redis;
    match event {
        Event::Write | Event::Quota => match data {
            Siblings if is_redis && event == Event::Write => Some(SIBLINGS_IN_REDIS),
            Items if is_redis => Some(ITEMS_IN_REDIS),
            Collection if !is_redis => Some(ONLY_REDIS),
            RedisString if !is_redis => Some(STRING_OF_REDIS),
            _ => None,
        },
        Event::Read => match data {
            RedisString if !is_redis => Some(STRING_OF_REDIS),
            Siblings if is_redis => Some(SIBLINGS_IN_REDIS),
            Items if is_redis => Some(ITEMS_IN_REDIS),
            _ => None,
        },
        Event::Retry => match data {
            _ if is_redis => Some(RETRY_IN_REDIS),
            Counter | MapOfNumbers => Some(RETRY_OF_ADDITION),
            Collection => Some(ONLY_REDIS),
            RedisString => Some(STRING_OF_REDIS),
            _ => None,
        },
        Event::DeleteKey | Event::Remove | Event::List => {
            (data == Items && is_redis).then_some(ITEMS_IN_REDIS)
        }
        Event::DeleteValue => match data {
            Items if is_redis => Some(ITEMS_IN_REDIS),
            Items | Counter | Set | MapOfBytes | MapOfNumbers | RedisString if !is_redis => {
                Some(NO_PLAIN_VALUE)
            }
            _ => None,
        },
        Event::Expire => match data {
            Items => Some(EXPIRY_OF_ITEMS),
            Siblings => Some(RENEWAL_OF_SIBLINGS),
            _ => None,
        },
        Event::Watch if is_redis => Some(WATCH_IN_REDIS),
        Event::Watch => (data == RedisString).then_some(STRING_OF_REDIS),
        Event::SetTtl => matches!(data, Counter | MapOfNumbers).then_some(TTL_STRANDS),
        Event::SetCrdtTtl => match data {
            LastWriter | Linearizable | Increments | Collection => Some(NO_CRDTS),
            Siblings | Items | Counter | Set | MapOfBytes | MapOfNumbers | RedisString => None,
        },
        Event::SetLastWriter => (data != LastWriter).then_some(KIND_IS_FIXED),
        Event::SetQuorumNames => (data.settings() == "linearizable").then_some(ALWAYS_MAJORITY),
        Event::SetNonExclusiveNx => (!data.settings().is_empty()).then_some(NEEDS_SIBLINGS),
        Event::ExportAndImport
        | Event::Restore
        | Event::Merge
        | Event::Overwrite
        | Event::Clear
        | Event::SetOthers => None,
    }
}

const SIBLINGS_IN_REDIS: Refusal = Refusal {
    words: &["siblings", "WRONGTYPE"],
    reason: "Redis cannot show siblings. It only lists and deletes such a key.",
};
const ITEMS_IN_REDIS: Refusal = Refusal {
    words: &[NO_CALL, "no value", "has items"],
    reason: "Redis has no commands for items. Its listings omit them, and `DEL` does not delete them.",
};
const ONLY_REDIS: Refusal = Refusal {
    words: &[NO_CALL],
    reason: "Only Redis commands change a collection. Other interfaces see its encoded value.",
};
const STRING_OF_REDIS: Refusal = Refusal {
    words: &[NO_CALL, "string"],
    reason: "Only Redis commands set a string. `dynamokv get` shows it; other calls only a number.",
};
const RETRY_IN_REDIS: Refusal = Refusal {
    words: &[NO_CALL],
    reason: "A Redis command that you send again is a new write. The server retries for you.",
};
const RETRY_OF_ADDITION: Refusal = Refusal {
    words: &["idempotency", NO_CALL],
    reason: "An addition takes no idempotency key, since it could count twice. Use increments.",
};
const NO_PLAIN_VALUE: Refusal = Refusal {
    words: &["plain value"],
    reason: "A plain delete fails if the key has other data and no value. Delete the key instead.",
};
const RENEWAL_OF_SIBLINGS: Refusal = Refusal {
    words: &["keeps siblings"],
    reason: "A renewal could undo a delete. Write the value again with a TTL, or use another kind of keyspace.",
};
const EXPIRY_OF_ITEMS: Refusal = Refusal {
    words: &["no value", "keeps siblings"],
    reason: "Items expire one by one, each by its own TTL.",
};
const WATCH_IN_REDIS: Refusal = Refusal {
    words: &["no pub/sub"],
    reason: "The Redis port has no pub/sub, and so no keyspace notifications.",
};
const TTL_STRANDS: Refusal = Refusal {
    words: &["use --crdt-ttl"],
    reason: "`--ttl` would refuse all additions, so the command asks first. Use `--crdt-ttl`.",
};
const NO_CRDTS: Refusal = Refusal {
    words: &["has no counters, sets or maps"],
    reason: "This kind of keyspace has no counters, sets or maps. Use `--ttl`.",
};
const ALWAYS_MAJORITY: Refusal = Refusal {
    words: &["always needs a majority"],
    reason: "A linearizable key always needs a majority of all its replicas.",
};
const NEEDS_SIBLINGS: Refusal = Refusal {
    words: &["has an exclusive `NX`", "takes no `NX`"],
    reason: "The setting is for keyspaces with siblings. A linearizable one has an exclusive `NX`.",
};
const KIND_IS_FIXED: Refusal = Refusal {
    words: &["keeps its kind"],
    reason: "A keyspace keeps its kind until it is dropped.",
};
