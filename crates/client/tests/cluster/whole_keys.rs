//! Calls on whole keys.

use std::time::Duration;

use dynamokv_client::{CrdtKind, DataType, Error};
use dynamokv_testkit::eventually;
use futures_util::TryStreamExt;

use crate::crdts::start;

#[tokio::test(start_paused = true)]
async fn a_key_is_listed_with_its_types_and_deleted_whole() {
    let (_nodes, client, _) = start().await;
    let listed = async || {
        client
            .keys_with_types("")
            .try_collect::<Vec<_>>()
            .await
            .unwrap()
    };

    // Only a put that is concurrent with the map gives the key both types.
    let old = client.put("ada", "old").await.unwrap().context;
    client.delete("ada").await.unwrap();
    client.map("ada").add("milk", 3).await.unwrap();
    client.put_with("ada", "profile", &old).await.unwrap();
    client.items_of("ada").put("order", "tea").await.unwrap();

    let all = [
        DataType::Value,
        DataType::Items,
        DataType::Crdt(CrdtKind::Map),
    ];
    assert_eq!(listed().await[0].types, all);
    assert_eq!(client.remains("ada").await.unwrap(), all[1..]);
    assert_eq!(
        client.delete("ada").await.unwrap().unwrap().remains,
        all[1..]
    );

    let of_item = client.items_of("ada").delete_all("order").await;
    assert!(matches!(of_item, Err(Error::Invalid(_))));
    assert_eq!(client.delete_all("ada").await.unwrap().count, 2);
    assert_eq!(listed().await, []);
}

#[tokio::test(start_paused = true)]
async fn a_map_gets_an_expiry_and_loses_it() {
    let (_nodes, client, _) = start().await;
    let hour = Duration::from_secs(3_600);
    let cart = client.map("cart");
    eventually("expiry is on", async || {
        cart.expire(hour).await == Ok(false)
    })
    .await;

    cart.add("milk", 3).await.unwrap();
    assert!(matches!(
        cart.expire(Duration::ZERO).await,
        Err(Error::Invalid(_))
    ));
    assert_eq!(cart.expire(hour).await, Ok(true));
    assert!(cart.ttl().await.unwrap() > Some(hour / 2));

    assert_eq!(cart.persist().await, Ok(true));
    assert_eq!(cart.ttl().await, Ok(None));
}
