//! Carries out the steps of `conformance.py` with the Rust client.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_client::{
    Change, Client, ClientConfig, ClientSettings, Context, DataType, Done, Element, ElementPage,
    Error, Increment, Item, ItemRange, LastWriter, Lock, NewValue, Operation, Options, Reason,
    Result, Token, Value, Versions, Written,
};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio::io::{AsyncBufReadExt, BufReader};

type States = BoxStream<'static, Result<Json>>;

#[derive(Default)]
struct Driver {
    clients: tokio::sync::Mutex<HashMap<String, Client>>,
    locks: Mutex<HashMap<Bytes, Lock>>,
    watches: Mutex<HashMap<String, States>>,
    /// The last step whose outcome is unknown.
    unknown: Mutex<Option<(Json, Error)>>,
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let driver = Arc::new(Driver::default());
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let step: Json = serde_json::from_str(&line)?;
        let driver = driver.clone();
        tokio::spawn(async move {
            let mut answer = driver.answer(&step).await.unwrap_or_else(|error| {
                if matches!(error, Error::Unknown(_)) {
                    *driver.unknown.lock() = Some((step.clone(), error.clone()));
                }
                failure(&error)
            });
            answer["id"] = step["id"].clone();
            println!("{answer}");
        });
    }
    Ok(())
}

impl Driver {
    async fn answer(&self, step: &Json) -> Result<Json> {
        let client = self.client(step).await?;
        let unknown = self.unknown.lock().clone();
        match (text(&step["do"]), unknown) {
            ("repeat", Some((first, error))) => {
                let client = client.repeat_of(&error).ok_or(error)?;
                self.perform(client, &first).await
            }
            ("settle", Some((first, error))) => {
                let details = error.details().ok_or(error.clone())?;
                let name = details.idempotency_key().cloned().unwrap_or_default();
                let written = client.settle(bytes(&first["key"]), name, details.age());
                Ok(json!({"applied": written.await?.is_some()}))
            }
            _ => self.perform(client, step).await,
        }
    }

    async fn client(&self, step: &Json) -> Result<Client> {
        let connect = &step["connect"];
        let mut clients = self.clients.lock().await;
        let mut client = match clients.get(&connect.to_string()) {
            Some(client) => client.clone(),
            None => connected(connect).await?,
        };
        clients.insert(connect.to_string(), client.clone());
        client = client.in_keyspace(text(&step["keyspace"])).with(Options {
            timeout: millis(&step["timeout_ms"]),
            r: step["r"].as_u64().and_then(|r| r.try_into().ok()),
            ..Options::default()
        });
        if let Some(ttl) = millis(&step["ttl_ms"]) {
            client = client.with_ttl(ttl)?;
        }
        if let Some(name) = step["idempotency_key"].as_str() {
            client = client.with_idempotency_key(name.to_owned());
        }
        if step["keep_ttl"] == true {
            client = client.keeping_ttl();
        }
        Ok(match text(&step["resolver"]) {
            "last" => client.resolving(LastWriter),
            "union" => client.resolving(|values: &[Value]| Some(union(values, None))),
            _ => client,
        })
    }

    async fn perform(&self, mut client: Client, step: &Json) -> Result<Json> {
        let mut key = bytes(&step["key"]);
        if !step["sort"].is_null() {
            client = client.items_of(key);
            key = bytes(&step["sort"]);
        }
        let range = ItemRange {
            from: bytes(&step["from"]),
            to: bytes(&step["to"]),
            reverse: step["reverse"] == true,
        };
        let version = step["if_version"].as_u64();
        let has_context = step["context"].is_string();
        Ok(match (text(&step["do"]), version) {
            ("get", _) => read(&client.get(key).await?),
            (op @ ("put" | "delete"), Some(version)) => {
                let value = (op == "put").then(|| value(step));
                written(Some(client.compare_and_set(key, version, value).await?))
            }
            ("put", _) if has_context => written(Some(
                client.put_with(key, value(step), &context(step)).await?,
            )),
            ("put", _) => written(Some(client.put(key, value(step)).await?)),
            ("delete", _) if has_context => {
                written(Some(client.delete_with(key, &context(step)).await?))
            }
            ("delete", _) => match client.delete(key.clone()).await? {
                None => {
                    json!({"missing": true, "remains": type_names(&client.remains(key).await?)})
                }
                deleted => written(deleted),
            },
            ("create_keyspace", _) => {
                let mut settings = dynamokv_client::KeyspaceSettings::default();
                settings.linearizable = step["kind"] == "linearizable";
                settings.last_writer = step["kind"] == "last-writer";
                settings.ttl_s = step["ttl_ms"].as_u64().map(|ms| ms / 1_000);
                client
                    .create_keyspace(text(&step["keyspace"]), settings)
                    .await?;
                json!({})
            }
            ("delete_all", _) => json!({"number": client.delete_all(key).await?.count}),
            ("one", _) => match client.get(key).await?.value()? {
                Some(value) => json!({"value": hex(&value.bytes)}),
                None => json!({"missing": true}),
            },
            ("keys_with_types", _) => {
                let lines = client.keys_with_types(key).map_ok(|found| {
                    let key = String::from_utf8_lossy(&found.key);
                    format!("{key} {}", type_names(&found.types).join(" "))
                });
                json!({"keys": lines.try_collect::<Vec<_>>().await?})
            }
            ("touch", _) => written(client.touch(key).await?),
            ("increment", _) => {
                let mut increment = Increment::by(integer(&step["by"]).unwrap_or(1));
                increment.min = step["min"].as_i64();
                increment.max = step["max"].as_i64();
                json!({"number": client.increment(key, increment).await?.value})
            }
            ("update", _) => {
                let decide = |values: &[Value]| match text(&step["then"]) {
                    "delete" => Change::Delete,
                    "keep" => Change::Keep,
                    _ => Change::Put(union(values, step["value"].as_str())),
                };
                client.modify(key, decide).await?;
                json!({})
            }
            ("batch", _) => {
                let operations = step["operations"].as_array().into_iter().flatten();
                let results = client.batch(operations.map(operation)).await;
                let results = results.into_iter().map(|result| match result {
                    Ok(Done::Read(found)) => read(&found),
                    Ok(_) => json!({}),
                    Err(error) => failure(&error),
                });
                json!({"results": Vec::from_iter(results)})
            }
            (op @ ("keys" | "partition_keys"), _) => {
                let keys = match op {
                    "keys" => client.keys_with_prefix(key).boxed(),
                    _ => client.partition_keys(key).boxed(),
                };
                json!({"keys": keys.map_ok(|key| hex(&key)).try_collect::<Vec<_>>().await?})
            }
            ("range", _) => {
                let limit = step["limit"].as_u64().map_or(usize::MAX, |n| n as usize);
                let items = client.items_of(key).range(range).take(limit);
                json!({"items": items.map_ok(item).try_collect::<Vec<_>>().await?})
            }
            ("delete_range", _) => {
                json!({"number": client.items_of(key).delete_range(range).await?})
            }
            ("counter" | "set" | "map", _) => crdt(&client, key, step).await?,
            ("types", _) => {
                let kinds = client.types(key).await?;
                json!({"types": Vec::from_iter(kinds.iter().map(|kind| kind.name()))})
            }
            ("watch", _) => {
                self.next_state(step, watch(&client, key, &range, step))
                    .await?
            }
            (op @ ("next" | "unwatch"), _) => {
                let states = self.watches.lock().remove(text(&step["name"]));
                match states {
                    Some(states) if op == "next" => self.next_state(step, states).await?,
                    Some(_) => json!({}),
                    None => json!({"error": "no such watch"}),
                }
            }
            ("lock", _) => {
                let ttl = millis(&step["ttl_ms"]).unwrap_or_default();
                let wait = millis(&step["wait_ms"]).unwrap_or(Duration::MAX);
                let acquired = Lock::acquire_within(&client, key.clone(), "driver", ttl, wait);
                let lock = match acquired.await {
                    Ok(Some(lock)) => lock,
                    Ok(None) => return Ok(json!({"error": "not_applied", "cause": "held"})),
                    Err(Error::NotApplied(_) | Error::Overloaded(_) | Error::Unknown(_)) => {
                        return Ok(json!({"error": "not_applied", "cause": "unavailable"}));
                    }
                    Err(error) => return Err(error),
                };
                let fencing = lock.fencing_number();
                self.locks.lock().insert(key, lock);
                json!({"fencing": fencing})
            }
            ("held", _) => json!({"held": self.locks.lock().get(&key).map(Lock::is_held)}),
            ("unlock", _) => {
                let lock = self.locks.lock().remove(&key);
                let held = lock.as_ref().map(Lock::is_held);
                if let Some(lock) = lock {
                    lock.release().await?;
                }
                json!({"held": held})
            }
            (other, _) => json!({"error": format!("no such step: {other}")}),
        })
    }

    /// Waits for a state, and keeps the watch under the name of the step.
    async fn next_state(&self, step: &Json, mut states: States) -> Result<Json> {
        let state = states.try_next().await;
        self.watches
            .lock()
            .insert(text(&step["name"]).to_owned(), states);
        Ok(state?.unwrap_or(json!({"error": "the watch has ended"})))
    }
}

fn watch(client: &Client, key: Bytes, range: &ItemRange, step: &Json) -> States {
    let from = range.from.clone();
    let limit = step["limit"].as_u64().map_or(1_000, |limit| limit as u32);

    match text(&step["of"]) {
        "range" => {
            let pages = client.items_of(key).watch_range(range, limit);
            let items = pages.map_ok(|page| Vec::from_iter(page.items.into_iter().map(item)));
            items.map_ok(|items| json!({"items": items})).boxed()
        }
        "counter" => {
            let numbers = client.counter(key).watch();
            numbers.map_ok(|number| json!({"number": number})).boxed()
        }
        "set" => client.set(key).watch(from, limit).map_ok(page).boxed(),
        "map" => client.map(key).watch(from, limit).map_ok(page).boxed(),
        _ => client.watch(key).map_ok(|found| read(&found)).boxed(),
    }
}

fn item(item: Item) -> Json {
    json!({"sort": hex(&item.sort), "values": all(&item.values)})
}

async fn crdt(client: &Client, key: Bytes, step: &Json) -> Result<Json> {
    let counter = client.counter(key.clone());
    let set = client.set(key.clone());
    let map = client.map(key);

    let name = bytes(&step["name"]);
    let names = Vec::from_iter(step["names"].as_array().into_iter().flatten().map(bytes));
    let amount = integer(&step["amount"]).unwrap_or(1);
    let from = bytes(&step["from"]);
    let limit = step["limit"].as_u64().map_or(1_000, |limit| limit as u32);
    let ttl = millis(&step["ttl_ms"]).unwrap_or_default();

    Ok(match (text(&step["do"]), text(&step["call"])) {
        ("counter", "add") => json!({"number": counter.add(amount).await?}),
        ("counter", "get") => json!({"number": counter.get().await?}),
        ("counter", "expire") => json!({"present": counter.expire(ttl).await?}),
        ("counter", "persist") => json!({"present": counter.persist().await?}),
        ("counter", "ttl") => time_left(counter.ttl().await?),
        ("counter", "delete") => json!({"changed": counter.delete().await?}),

        ("set", "add") => json!({"changed": set.add(names).await?}),
        ("set", "remove") => json!({"changed": set.remove(names).await?}),
        ("set", "contains") => json!({"present": set.contains(name).await?}),
        ("set", "size") => json!({"number": set.size().await?}),
        ("set", "members") => {
            let members = set.members().map_ok(|name| json!({"name": hex(&name)}));
            json!({"elements": members.try_collect::<Vec<_>>().await?})
        }
        ("set", "page") => page(set.page(from, limit).await?),
        ("set", "expire") => json!({"present": set.expire(ttl).await?}),
        ("set", "persist") => json!({"present": set.persist().await?}),
        ("set", "ttl") => time_left(set.ttl().await?),
        ("set", "delete") => json!({"changed": set.delete().await?}),

        ("map", "set") => match integer(&step["number"]) {
            Some(number) => json!({"changed": map.set_number(name, number).await?}),
            None => json!({"changed": map.set(name, bytes(&step["value"])).await?}),
        },
        ("map", "add") => json!({"number": map.add(name, amount).await?}),
        ("map", "remove") => json!({"changed": map.remove(names).await?}),
        ("map", "get") => map
            .get(name)
            .await?
            .map_or(json!({"missing": true}), element),
        ("map", "size") => json!({"number": map.size().await?}),
        ("map", "fields") => {
            json!({"elements": map.fields().map_ok(element).try_collect::<Vec<_>>().await?})
        }
        ("map", "page") => page(map.page(from, limit).await?),
        ("map", "expire") => json!({"present": map.expire(ttl).await?}),
        ("map", "persist") => json!({"present": map.persist().await?}),
        ("map", "ttl") => time_left(map.ttl().await?),
        ("map", "delete") => json!({"changed": map.delete().await?}),

        (_, other) => json!({"error": format!("no such call: {other}")}),
    })
}

fn time_left(ttl: Option<Duration>) -> Json {
    ttl.map_or(
        json!({"missing": true}),
        |ttl| json!({"number": ttl.as_millis()}),
    )
}

fn type_names(types: &[DataType]) -> Vec<&'static str> {
    types.iter().copied().map(DataType::name).collect()
}

fn page(page: ElementPage) -> Json {
    let elements = Vec::from_iter(page.elements.into_iter().map(element));
    json!({"elements": elements, "next": page.next.as_deref().map(hex)})
}

fn element(element: Element) -> Json {
    let value = element.bytes.as_deref().map(hex);
    json!({"name": hex(&element.name), "value": value, "number": element.number})
}

async fn connected(connect: &Json) -> Result<Client> {
    let unusable = |_| Error::Config {
        field: "connect",
        reason: "has an unusable token or authority",
    };
    let token = connect["token"].as_str().map(Token::load);
    let settings = ClientSettings {
        authority: connect["ca"].as_str().map(Into::into),
        token: token.transpose().map_err(unusable)?,
        ..ClientSettings::default()
    };
    let seeds = connect["addresses"].as_array().into_iter().flatten();
    let seeds = Vec::from_iter(seeds.map(text));
    let security = settings.load().map_err(unusable)?;
    Client::connect_secured(security, ClientConfig::default(), seeds).await
}

fn operation(step: &Json) -> Operation {
    let key = bytes(&step["key"]);
    match text(&step["do"]) {
        "put" => Operation::put(key, value(step), context(step)),
        "delete" => Operation::delete(key, context(step)),
        _ => Operation::get(key),
    }
}

fn union(values: &[Value], more: Option<&str>) -> NewValue {
    let texts = Vec::from_iter(values.iter().map(|v| String::from_utf8_lossy(&v.bytes)));
    let words = texts.iter().flat_map(|text| text.split(' ')).chain(more);
    Vec::from_iter(BTreeSet::from_iter(words)).join(" ").into()
}

fn failure(error: &Error) -> Json {
    let kind = match error {
        Error::VersionDiffers { present } => {
            return json!({"error": "refused", "version": present});
        }
        Error::Invalid(_) | Error::Precondition(_) | Error::Denied(_) => "refused",
        Error::NotApplied(_) | Error::Overloaded(_) => "not_applied",
        Error::Unknown(_) => "unknown",
        Error::Siblings { .. } => "siblings",
        _ => "other",
    };
    let reason = error.details().map_or(Reason::Other, |d| d.reason);
    json!({
        "error": kind,
        "reason": reason.name(),
        "present_number": error.details().and_then(|d| d.present_number),
        "message": error.to_string(),
    })
}

fn read(found: &Versions) -> Json {
    let first = found.values.first();
    json!({
        "values": all(&found.values),
        "context": hex(found.context.as_bytes())["hex"],
        "version": found.version.unwrap_or(0),
        "content_type": first.and_then(|value| value.content_type.clone()),
        "expires_ms": first.and_then(|value| value.expires_ms),
    })
}

fn written(written: Option<Written>) -> Json {
    written.map_or(json!({"missing": true}), |written| {
        let context = &hex(written.context.as_bytes())["hex"];
        let remains = type_names(&written.remains);
        json!({"context": context, "version": written.version.unwrap_or(0), "remains": remains})
    })
}

fn value(step: &Json) -> NewValue {
    let value = NewValue::new(bytes(&step["value"]));
    match step["content_type"].as_str() {
        Some(content_type) => value.with_content_type(content_type),
        None => value,
    }
}

fn context(step: &Json) -> Context {
    Context::from_bytes(bytes(&json!({"hex": text(&step["context"])})))
}

fn all(values: &[Value]) -> Json {
    values.iter().map(|value| hex(&value.bytes)).collect()
}

fn hex(bytes: &[u8]) -> Json {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let digits = digits.filter_map(|digit| char::from_digit(digit.into(), 16));
    json!({"hex": String::from_iter(digits)})
}

fn bytes(field: &Json) -> Bytes {
    let Some(hex) = field["hex"].as_str() else {
        return Bytes::copy_from_slice(text(field).as_bytes());
    };
    let byte = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    (0..hex.len()).step_by(2).filter_map(byte).collect()
}

fn text(field: &Json) -> &str {
    field.as_str().unwrap_or_default()
}

/// A number beyond 53 bits is a string.
fn integer(field: &Json) -> Option<i64> {
    field.as_i64().or(text(field).parse().ok())
}

fn millis(field: &Json) -> Option<Duration> {
    field.as_u64().map(Duration::from_millis)
}
