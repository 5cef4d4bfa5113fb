//! Converts the protocol-independent responses of `dynamokv-api` to the messages of the gRPC
//! service `Kv`, and back. Where a response has `None` for the last page, its message has empty
//! bytes.

use dynamokv_api::{Deleted, HybridTime, Item, Items, Keys, NodeId, Value, Values};

use crate::convert::known_answers;
use crate::pb;

fn all<A, B: From<A>>(list: Vec<A>) -> Vec<B> {
    list.into_iter().map(B::from).collect()
}

impl From<Value> for pb::Value {
    fn from(value: Value) -> Self {
        Self {
            value: value.bytes,
            content_type: value.content_type,
            time_ms: value.time.millis(),
            clock: value.clock,
            hybrid_time: value.time.0,
            expires_ms: value.expires_ms,
        }
    }
}

impl From<pb::Value> for Value {
    fn from(message: pb::Value) -> Self {
        // A sender that does not set the hybrid time gives only the milliseconds.
        let time = match message.hybrid_time {
            0 => HybridTime::new(message.time_ms, 0),
            time => HybridTime(time),
        };
        let mut value = Self::new(message.value, time, message.clock);
        value.content_type = message.content_type;
        value.expires_ms = message.expires_ms;
        value
    }
}

/// Converts between [`Values`] and a message that has its fields in brackets, and its lists in
/// braces.
macro_rules! values {
    ($($message:ident [$($field:ident)*] {$($list:ident)*})*) => {$(
        impl From<Values> for pb::$message {
            fn from(values: Values) -> Self {
                Self {
                    context: values.context,
                    answers: values.answers.iter().map(Into::into).collect(),
                    coordinator: values.coordinator.to_text(),
                    $($field: values.$field,)*
                    $($list: all(values.$list),)*
                }
            }
        }

        impl From<pb::$message> for Values {
            fn from(message: pb::$message) -> Self {
                // The coordinator is only informative, so an unreadable id becomes 0.
                let coordinator = message.coordinator.parse().unwrap_or(NodeId(0));
                let answers = known_answers(message.answers);
                let mut values = Self::new(message.context, answers, coordinator);
                $(values.$field = message.$field;)*
                $(values.$list = all(message.$list);)*
                values
            }
        }
    )*};
}

values! {
    GetResponse [version siblings more degraded] {values}
    PutResponse [version siblings] {values}
    DeleteResponse [version] {}
}

impl From<Items> for pb::RangeResponse {
    fn from(page: Items) -> Self {
        let item = |item: Item| pb::Item {
            sort: item.sort,
            values: all(item.values),
            context: item.context,
            more: item.more,
        };
        Self {
            items: page.items.into_iter().map(item).collect(),
            next: page.next.unwrap_or_default(),
            degraded: page.degraded,
        }
    }
}

impl From<pb::RangeResponse> for Items {
    fn from(page: pb::RangeResponse) -> Self {
        let item = |item: pb::Item| Item::new(item.sort, all(item.values), item.context, item.more);
        let next = Some(page.next).filter(|next| !next.is_empty());
        let mut items = Self::new(page.items.into_iter().map(item).collect(), next);
        items.degraded = page.degraded;
        items
    }
}

impl From<Keys> for pb::ListKeysResponse {
    fn from(page: Keys) -> Self {
        Self {
            keys: page.keys,
            cursor: page.cursor.unwrap_or_default(),
        }
    }
}

impl From<pb::ListKeysResponse> for Keys {
    fn from(page: pb::ListKeysResponse) -> Self {
        let cursor = Some(page.cursor).filter(|cursor| !cursor.is_empty());
        Self::new(page.keys, cursor)
    }
}

impl From<Deleted> for pb::DeleteRangeResponse {
    fn from(deleted: Deleted) -> Self {
        Self {
            deleted: deleted.count,
            next: deleted.next.unwrap_or_default(),
        }
    }
}

impl From<pb::DeleteRangeResponse> for Deleted {
    fn from(message: pb::DeleteRangeResponse) -> Self {
        let next = Some(message.next).filter(|next| !next.is_empty());
        Self::new(message.deleted, next)
    }
}
