//! The Rust client.

use std::error::Error;
use std::time::Duration;

use dynamokv::api::DataType;
use dynamokv_client::{Client, Context, Element, Increment, Item, ItemRange, Value};
use futures_util::{FutureExt, StreamExt, TryStreamExt};

use super::{Answer, Call, IDEMPOTENCY_KEY, NO_CALL, NO_VALUE, Place, States};
use crate::pairs::data::Data::{
    Collection, Counter, Increments, Items, LastWriter, Linearizable, MapOfBytes, MapOfNumbers,
    RedisString, Set, Siblings,
};
use crate::pairs::data::{content, name_of};

type Outcome<T = String> = Result<T, Box<dyn Error>>;

const PAGE: u32 = 10;

pub(super) async fn call(client: &Client, place: &Place, call: Call) -> Answer {
    let client = client.in_keyspace(&place.keyspace);
    let outcome = perform(client, place, call).boxed_local().await;
    outcome.map_err(|error| error.to_string())
}

async fn perform(client: Client, place: &Place, call: Call) -> Outcome {
    let key = || place.key.clone();
    let name = |digit| name_of(digit).to_string();
    let items = client.items_of(key());
    let set = client.set(key());
    let map = client.map(key());

    match (call, place.data) {
        (Call::Read, _) => return read(&client, place).await,
        (Call::List, _) => return list(&client, key()).await,
        (Call::Write(digit), _) => write(&client, place, digit).await?,
        (Call::Attempt(digit, first_sent), _) => {
            let mut client = client.with_idempotency_key(IDEMPOTENCY_KEY);
            if let Some(first_sent) = first_sent {
                client = client.repeating(first_sent.elapsed());
            }
            write(&client, place, digit).await?;
        }

        (Call::Remove(digit), Items) => _ = items.delete(name(digit)).await?,
        (Call::Remove(digit), Set) => _ = set.remove([digit.to_string()]).await?,
        (Call::Remove(digit), _) => _ = map.remove([name(digit)]).await?,
        (Call::RemoveAll, Items) => _ = items.delete_range(ItemRange::default()).await?,
        (Call::RemoveAll, Counter | RedisString) => _ = client.counter(key()).delete().await?,
        (Call::RemoveAll, Set) => _ = set.delete().await?,
        (Call::RemoveAll, MapOfBytes | MapOfNumbers) => _ = map.delete().await?,
        (Call::RemoveAll | Call::DeleteValue, _) => drop(client.delete(key()).await?),
        (Call::DeleteKey, _) => _ = client.delete_all(key()).await?,

        (Call::Expire { seconds }, data) => {
            let ttl = Duration::from_secs(seconds);
            let exists = match data {
                Counter | RedisString => client.counter(key()).expire(ttl).await?,
                Set => set.expire(ttl).await?,
                MapOfBytes | MapOfNumbers => map.expire(ttl).await?,
                _ => client.with_ttl(ttl)?.touch(key()).await?.is_some(),
            };
            exists.then_some(()).ok_or(NO_VALUE)?;
        }
    }
    Ok(String::new())
}

async fn write(client: &Client, place: &Place, digit: u8) -> Outcome<()> {
    let key = place.key.clone();
    let name = name_of(digit).to_string();
    let text = digit.to_string();

    match place.data {
        Siblings => _ = client.put_with(key, text, &Context::new()).await?,
        LastWriter | Linearizable => _ = client.put(key, text).await?,
        Increments => _ = client.increment(key, Increment::by(digit.into())).await?,
        Items => _ = client.items_of(key).put(name, text).await?,
        Counter => _ = client.counter(key).add(digit.into()).await?,
        Set => _ = client.set(key).add([text]).await?,
        MapOfBytes => _ = client.map(key).set(name, text).await?,
        MapOfNumbers => _ = client.map(key).add(name, digit.into()).await?,
        Collection | RedisString => return Err(NO_CALL.into()),
    }
    Ok(())
}

async fn read(client: &Client, place: &Place) -> Outcome {
    let key = place.key.clone();
    Ok(match place.data {
        Items => {
            let items = client.items_of(key).range(ItemRange::default());
            of_items(&items.try_collect::<Vec<_>>().await?)
        }
        Counter | RedisString => of_number(client.counter(key).get().await?),
        Set => {
            let set = client.set(key);
            let members = set.page("", PAGE).await?.elements;
            assert_eq!(set.size().await?, members.len() as u64);
            of_elements(&members)
        }
        MapOfBytes | MapOfNumbers => of_elements(&client.map(key).page("", PAGE).await?.elements),
        _ => of_values(&client.get(key).await?.values),
    })
}

/// Also checks that the listings without types agree.
async fn list(client: &Client, key: String) -> Outcome {
    let listed = client.keys_with_types(key.clone());
    let types = listed.map_ok(|key| key.types).try_concat().await?;

    let keys: Vec<_> = client.keys_with_prefix(key.clone()).try_collect().await?;
    assert_eq!(keys.len(), usize::from(!types.is_empty()));
    if types.iter().any(|held| *held != DataType::Value) {
        let others: Vec<_> = client.partition_keys(key.clone()).try_collect().await?;
        assert_eq!(others, [key]);
    }
    Ok(names(&types))
}

pub(super) fn watch<'a>(client: &Client, place: &Place) -> States<'a> {
    let client = client.in_keyspace(&place.keyspace);
    let key = place.key.clone();
    let states = match place.data {
        Items => {
            let pages = client
                .items_of(key)
                .watch_range(&ItemRange::default(), PAGE);
            pages.map_ok(|page| of_items(&page.items)).boxed()
        }
        Counter | RedisString => client.counter(key).watch().map_ok(of_number).boxed(),
        Set => {
            let pages = client.set(key).watch("", PAGE);
            pages.map_ok(|page| of_elements(&page.elements)).boxed()
        }
        MapOfBytes | MapOfNumbers => {
            let pages = client.map(key).watch("", PAGE);
            pages.map_ok(|page| of_elements(&page.elements)).boxed()
        }
        _ => client
            .watch(key)
            .map_ok(|read| of_values(&read.values))
            .boxed(),
    };
    states.map_err(|error| error.to_string()).boxed_local()
}

fn names(types: &[DataType]) -> String {
    Vec::from_iter(types.iter().map(|of| of.name())).join(" ")
}

fn of_values(values: &[Value]) -> String {
    content(values.iter().map(|value| &value.bytes))
}

fn of_items(items: &[Item]) -> String {
    content(items.iter().map(|item| of_values(&item.values)))
}

fn of_number(number: i64) -> String {
    content([number.to_string()])
}

fn of_elements(elements: &[Element]) -> String {
    content(elements.iter().flat_map(|element| {
        let bytes = content(&element.bytes);
        let mut number = of_number(element.number.unwrap_or(0));
        // A field that was set to digits has their number too.
        if number == bytes {
            number.clear();
        }
        [content([&element.name]), bytes, number]
    }))
}
