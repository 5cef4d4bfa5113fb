//! The routes of HTTP, as `curl` would use them.

use dynamokv::api::DataType;
use futures_util::{StreamExt, stream};
use serde_json::Value as Json;

use super::{Answer, Call, IDEMPOTENCY_KEY, NO_CALL, Place, States, content_in, words_in};
use crate::pairs::data::Data::{
    Collection, Counter, Increments, Items, LastWriter, Linearizable, MapOfBytes, MapOfNumbers,
    RedisString, Set, Siblings,
};
use crate::pairs::data::{content, name_of};
use crate::support::http;

/// Returns the method, the route, and after another space the body.
fn request(Place { data, key, .. }: &Place, call: Call) -> Option<String> {
    let own = match data.data_type() {
        DataType::Value => format!("keys/{key}"),
        DataType::Items => format!("items/{key}"),
        crdt => format!("{crdt}s/{key}"),
    };

    Some(match (call, data) {
        (Call::Write(digit) | Call::Attempt(digit, _), _) => match (data, name_of(digit)) {
            (Siblings | LastWriter | Linearizable, _) => format!("PUT {own} {digit}"),
            (Increments, _) => format!("POST {own}?increment={digit}"),
            (Items, name) => format!("PUT keys/{key}?sort={name} {digit}"),
            (Counter, _) => format!("POST {own}?add={digit}"),
            (Set, _) => format!("PUT {own}?member={digit}"),
            (MapOfBytes, name) => format!("PUT {own}?field={name} {digit}"),
            (MapOfNumbers, name) => format!("POST {own}?field={name}&add={digit}"),
            (Collection | RedisString, _) => return None,
        },
        (Call::Read, _) => format!("GET {own}"),
        (Call::List, _) => format!("GET keys?types=true&prefix={key}"),

        (Call::Remove(digit), Items) => {
            format!("DELETE keys/{key}?sort={}&replace=true", name_of(digit))
        }
        (Call::Remove(digit), Set) => format!("DELETE {own}?member={digit}"),
        (Call::Remove(digit), _) => format!("DELETE {own}?field={}", name_of(digit)),
        (Call::RemoveAll, Items | Counter | RedisString) => format!("DELETE {own}"),
        (Call::RemoveAll, Set | MapOfBytes | MapOfNumbers) => format!("DELETE {own}?all"),
        (Call::RemoveAll | Call::DeleteValue, _) => format!("DELETE keys/{key}?replace=true"),
        (Call::DeleteKey, _) => format!("DELETE keys/{key}?all=true"),

        (Call::Expire { seconds }, Items) => format!("PATCH keys/{key}?ttl_ms={seconds}000"),
        (Call::Expire { seconds }, _) => format!("PATCH {own}?ttl_ms={seconds}000"),
    })
}

pub(super) async fn call(address: &str, place: &Place, call: Call) -> Answer {
    let answer = send(address, place, &request(place, call).ok_or(NO_CALL)?, call).await;
    let json: Json = serde_json::from_str(&answer.body).unwrap_or_default();

    match (call, answer.status) {
        (Call::Read, 404) => Ok(String::new()),
        (_, 400..) => Err(answer.body),
        (Call::Read, _) if json.is_object() => Ok(content_in(&json)),
        (Call::Read, _) => Ok(content([answer.body])),
        (Call::List, _) => Ok(words_in(&json["types"][0])),
        _ => Ok(String::new()),
    }
}

pub(super) fn watch<'a>(address: &'a str, place: &'a Place) -> States<'a> {
    let next = move |token: String| async move {
        let request = format!("GET watch/{}?type={}{token}", place.key, place.watch_type());
        let answer = send(address, place, &request, Call::Read).await;
        let json: Json = serde_json::from_str(&answer.body).unwrap_or_default();

        match json["token"].as_str().filter(|_| json["changed"] == true) {
            Some(token) => Ok(Some((content_in(&json), format!("&token={token}")))),
            None => Err(answer.body),
        }
    };
    stream::try_unfold(String::new(), next).boxed_local()
}

async fn send(address: &str, place: &Place, request: &str, call: Call) -> http::Answer {
    let (method, rest) = request.split_once(' ').unwrap();
    let (route, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let mut path = format!("/v1/keyspaces/{}/{route}", place.keyspace);
    let mut headers = vec![("accept", "application/json")];

    if let Call::Attempt(_, first_sent) = call {
        headers.push(("idempotency-key", IDEMPOTENCY_KEY));
        let joint = if path.contains('?') { '&' } else { '?' };
        path.extend(first_sent.map(|sent| match place.data.is_crdt() {
            true => format!("{joint}repeated=true"),
            false => format!("{joint}age_ms={}", sent.elapsed().as_millis()),
        }));
    }
    http::send(address, method, &path, &headers, body).await
}
