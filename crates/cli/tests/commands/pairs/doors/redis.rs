//! The Redis port.

use futures_util::{StreamExt, stream};

use super::{Answer, Call, NO_CALL, NO_VALUE, Place, States};
use crate::pairs::data::Data::{
    Collection, Counter, Increments, Items, LastWriter, Linearizable, MapOfBytes, MapOfNumbers,
    RedisString, Set, Siblings,
};
use crate::pairs::data::{content, name_of};
use crate::support::Redis;

fn command(Place { data, key, .. }: &Place, call: Call) -> Option<String> {
    Some(match (call, data) {
        (Call::Attempt(..), _) | (Call::Read | Call::Remove(_), Items) => return None,
        (Call::Write(digit), _) => match data {
            Siblings | LastWriter | Linearizable => format!("SET {key} {digit}"),
            RedisString => format!("SET {key} text{digit}"),
            Increments | Counter => format!("INCRBY {key} {digit}"),
            Set => format!("SADD {key} {digit}"),
            MapOfBytes | Collection => format!("HSET {key} {} {digit}", name_of(digit)),
            MapOfNumbers => format!("HINCRBY {key} {} {digit}", name_of(digit)),
            Items => return None,
        },

        (Call::Read, Set) => format!("SMEMBERS {key}"),
        (Call::Read, MapOfBytes | MapOfNumbers | Collection) => format!("HGETALL {key}"),
        (Call::Read, _) => format!("GET {key}"),
        (Call::List, Set) => format!("SCAN 0 MATCH {key} TYPE set"),
        (Call::List, MapOfBytes | MapOfNumbers | Collection) => {
            format!("SCAN 0 MATCH {key} TYPE hash")
        }
        (Call::List, Items) => format!("KEYS {key}"),
        (Call::List, _) => format!("SCAN 0 MATCH {key} TYPE string"),

        (Call::Remove(digit), Set) => format!("SREM {key} {digit}"),
        (Call::Remove(digit), _) => format!("HDEL {key} {}", name_of(digit)),
        (Call::RemoveAll, _) => format!("UNLINK {key}"),
        (Call::DeleteValue | Call::DeleteKey, _) => format!("DEL {key}"),
        (Call::Expire { seconds }, _) => format!("EXPIRE {key} {seconds}"),
    })
}

pub(super) async fn call(address: &str, place: &Place, call: Call) -> Answer {
    let reply = send(address, place, &command(place, call).ok_or(NO_CALL)?).await?;
    let strings = reply
        .split(' ')
        .filter(|word| !word.starts_with(['*', '$']));

    match (call, reply.as_str()) {
        (Call::Read, _) => Ok(content(strings)),
        (_, ":0" | "*0") => Err(NO_VALUE.to_owned()),
        (Call::List, _) if reply.contains(&place.key) => Ok(place.data.data_type().to_string()),
        _ => Ok(String::new()),
    }
}

pub(super) fn watch<'a>(address: &'a str, place: &'a Place) -> States<'a> {
    let command = format!("SUBSCRIBE __keyspace@0__:{}", place.key);
    stream::once(async move { send(address, place, &command).await }).boxed_local()
}

async fn send(address: &str, place: &Place, command: &str) -> Answer {
    let mut redis = Redis::connect(Some(address)).await;
    redis
        .check(&format!("SELECT {}", place.keyspace), "+OK")
        .await;

    let reply = redis.say(command).await.remove(0);
    if reply.starts_with('-') {
        Err(reply)
    } else {
        Ok(reply)
    }
}
