//! The simplest store with siblings: each value has a number, and a context is the set of numbers
//! read.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use dynamokv_http::KeyValue;
use dynamokv_proto::pb;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};

/// Greatest number of values in a page.
pub(crate) const PAGE_VALUES: usize = 3;

#[derive(Default)]
pub(crate) struct Memory(Mutex<State>);

#[derive(Default)]
struct State {
    writes: u8,
    keys: BTreeMap<(String, Bytes), BTreeMap<u8, pb::Value>>,
}

impl State {
    fn write(
        &mut self,
        key: (String, Bytes),
        seen: &Bytes,
        value: Option<pb::Value>,
    ) -> Result<Bytes, pb::Failure> {
        if key.0 == "broken" {
            return Err(pb::Failure {
                kind: pb::ErrorKind::Unknown.into(),
                message: "some replicas may have the write".to_owned(),
                ..pb::Failure::default()
            });
        }
        self.writes += 1;
        let values = self.keys.entry(key).or_default();
        values.retain(|number, _| !seen.contains(number));
        values.extend(value.map(|value| (self.writes, value)));
        Ok([&seen[..], &[self.writes]].concat().into())
    }
}

/// The items of a partition key have a keyspace of their own.
fn place(keyspace: String, key: Bytes, item: Option<pb::ItemKey>) -> (String, Bytes) {
    match item {
        Some(item) => (format!("{keyspace}/{:?}", item.key), item.sort),
        None => (keyspace, key),
    }
}

impl KeyValue for Memory {
    fn get(&self, request: pb::GetRequest) -> BoxFuture<'_, Result<pb::GetResponse, pb::Failure>> {
        let state = self.0.lock().unwrap();
        let key = place(request.keyspace, request.key, request.item);
        let values = state.keys.get(&key);
        let mut values = values.cloned().unwrap_or_default();
        values.retain(|number, _| !request.after.contains(number));
        let page = values.iter().take(PAGE_VALUES);
        let (numbers, page): (Vec<u8>, Vec<_>) =
            page.map(|(at, value)| (*at, value.clone())).unzip();
        let reply = pb::GetResponse {
            context: [&request.after[..], &numbers].concat().into(),
            more: page.len() < values.len(),
            values: page,
            ..pb::GetResponse::default()
        };
        ready(Ok(reply)).boxed()
    }

    fn put(&self, request: pb::PutRequest) -> BoxFuture<'_, Result<pb::PutResponse, pb::Failure>> {
        let value = pb::Value {
            value: request.value,
            content_type: request.content_type,
            ..pb::Value::default()
        };
        let key = place(request.keyspace, request.key, request.item);
        let written = self
            .0
            .lock()
            .unwrap()
            .write(key, &request.context, Some(value));
        let reply = written.map(|context| pb::PutResponse {
            context,
            ..pb::PutResponse::default()
        });
        ready(reply).boxed()
    }

    fn delete(
        &self,
        request: pb::DeleteRequest,
    ) -> BoxFuture<'_, Result<pb::DeleteResponse, pb::Failure>> {
        let key = place(request.keyspace, request.key, request.item);
        let written = self.0.lock().unwrap().write(key, &request.context, None);
        let reply = written.map(|context| pb::DeleteResponse {
            context,
            ..pb::DeleteResponse::default()
        });
        ready(reply).boxed()
    }

    fn range(
        &self,
        request: pb::RangeRequest,
    ) -> BoxFuture<'_, Result<pb::RangeResponse, pb::Failure>> {
        let state = self.0.lock().unwrap();
        let key = Some(pb::ItemKey {
            key: request.key,
            sort: request.from,
        });
        let from = place(request.keyspace, Bytes::new(), key);
        let found = state.keys.range(from.clone()..);
        let found = found.filter(|((of, sort), _)| {
            *of == from.0 && (request.to.is_empty() || *sort < request.to)
        });
        let mut items: Vec<pb::Item> = found
            .map(|((_, sort), values)| pb::Item {
                sort: sort.clone(),
                values: values.values().cloned().collect(),
                context: values.keys().copied().collect(),
                more: false,
            })
            .collect();
        let next = items.get(request.limit.unwrap_or(u32::MAX) as usize);
        let next = next.map(|item| item.sort.clone()).unwrap_or_default();
        items.retain(|item| next.is_empty() || item.sort < next);
        ready(Ok(pb::RangeResponse { items, next })).boxed()
    }

    /// The cursor is the last key of a page.
    fn list_keys(
        &self,
        request: pb::ListKeysRequest,
    ) -> BoxFuture<'_, Result<pb::ListKeysResponse, pb::Failure>> {
        let state = self.0.lock().unwrap();
        let keys = state.keys.iter().filter(|((keyspace, key), values)| {
            *keyspace == request.keyspace && *key > request.cursor && !values.is_empty()
        });
        let keys = keys.map(|((_, key), _)| key);
        let mut page = pb::ListKeysResponse::default();
        for key in keys {
            if page.keys.len() == request.limit.unwrap() as usize {
                page.cursor = page.keys.last().cloned().unwrap();
                break;
            }
            if key.starts_with(&request.prefix) {
                page.keys.push(key.clone());
            }
        }
        ready(Ok(page)).boxed()
    }
}
