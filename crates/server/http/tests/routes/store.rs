//! The simplest store with siblings: each value has a number, and a context is the set of numbers
//! read.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use dynamokv_api::{
    Action, Caller, ErrorKind, Failure, HybridTime, Item, Items, Keys, ListKeys, NodeId, Operation,
    Outcome, Outcomes, Range, Reason, Request, Store, Value, Values, concurrently,
};

/// Greatest number of values in a page.
pub(crate) const PAGE_VALUES: usize = 3;

#[derive(Default)]
pub(crate) struct Memory(Mutex<State>);

#[derive(Default)]
struct State {
    writes: u8,
    keys: BTreeMap<Place, BTreeMap<u8, Value>>,
}

/// A keyspace and a key. The items of a partition key have a keyspace of their own.
type Place = (String, Bytes);

fn place(request: &Request, sort: Option<Bytes>) -> Place {
    match sort {
        Some(sort) => (format!("{}/{:?}", request.keyspace, request.key), sort),
        None => (request.keyspace.clone(), request.key.clone()),
    }
}

impl Store for Memory {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async {
            self.0.lock().unwrap().serve(request)
        })
    }
}

impl State {
    fn serve(&mut self, request: Request) -> Outcome {
        request.method().timeout(request.timeout)?;

        let key = place(&request, request.sort.clone());
        match &request.operation {
            Operation::Get(get) => Ok(self.get(&key, &get.after).into()),
            Operation::Mutation(mutation) => self.write(key, mutation.action.clone()),
            Operation::Range(range) => Ok(self.range(&request, range).into()),
            Operation::ListKeys(list) => Ok(self.list(&request, list).into()),
            _ => Err(Failure::malformed("operation: not supported here")),
        }
    }

    fn get(&self, key: &Place, after: &Bytes) -> Values {
        let mut values = self.keys.get(key).cloned().unwrap_or_default();
        values.retain(|number, _| !after.contains(number));
        let more = values.len() > PAGE_VALUES;
        let (numbers, page): (Vec<u8>, Vec<_>) = values.into_iter().take(PAGE_VALUES).unzip();

        let context = [&after[..], &numbers].concat();
        let mut reply = Values::new(context.into(), Vec::new(), NodeId(0));
        reply.values = page;
        reply.more = more;
        reply
    }

    fn write(&mut self, key: Place, action: Action) -> Outcome {
        let (seen, value) = match action {
            Action::Put(put) => {
                let mut value = Value::new(put.value, HybridTime(0), String::new());
                value.content_type = put.content_type;
                (put.context, Some(value))
            }
            Action::Delete(delete) if !delete.context.is_empty() => (delete.context, None),
            Action::Delete(_) => {
                return Err(Failure::new(
                    ErrorKind::Invalid,
                    Reason::ContextRequired,
                    "no context",
                ));
            }
            _ => return Err(Failure::malformed("operation: not supported here")),
        };
        if key.0 == "broken" {
            let message = "some replicas may have the write";
            return Err(Failure::new(ErrorKind::Unknown, Reason::Other, message));
        }

        self.writes += 1;
        let values = self.keys.entry(key).or_default();
        values.retain(|number, _| !seen.contains(number));
        values.extend(value.map(|value| (self.writes, value)));

        let context = [&seen[..], &[self.writes]].concat();
        Ok(Values::new(context.into(), Vec::new(), NodeId(0)).into())
    }

    fn range(&self, request: &Request, range: &Range) -> Items {
        let from = place(request, Some(range.from.clone()));
        let found = self.keys.range(from.clone()..);
        let found = found
            .filter(|((of, sort), _)| *of == from.0 && (range.to.is_empty() || *sort < range.to));
        let mut found = found.map(|((_, sort), values)| {
            let context = values.keys().copied().collect();
            Item::new(
                sort.clone(),
                values.values().cloned().collect(),
                context,
                false,
            )
        });

        let limit = range.limit.unwrap_or(u32::MAX) as usize;
        let items = found.by_ref().take(limit).collect();
        Items::new(items, found.next().map(|item| item.sort))
    }

    /// The cursor is the last key of a page.
    fn list(&self, request: &Request, list: &ListKeys) -> Keys {
        let keys = self.keys.iter().filter(|((keyspace, key), values)| {
            *keyspace == request.keyspace && *key > list.cursor && !values.is_empty()
        });

        let mut page = Keys::new(Vec::new(), None);
        for ((_, key), _) in keys {
            if page.keys.len() == list.limit.unwrap() as usize {
                page.cursor = page.keys.last().cloned();
                break;
            }
            if key.starts_with(&request.key) {
                page.keys.push(key.clone());
            }
        }
        page
    }
}
