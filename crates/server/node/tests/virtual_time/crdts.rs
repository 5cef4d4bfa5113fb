//! Counters, sets and maps on five nodes: across a partition, and beside other data.

use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Entry, Kind};
use dynamokv::api::{
    DeleteRange, Deleted, Items, Range, Reason, Request, Store, Trusted, Values, Write,
};
use dynamokv::objects::crdt::sort_key;
use dynamokv_testkit::by_tier;
use tokio::time::Instant;

use super::cluster::{set_keyspace, until};
use super::shop::{
    FALLBACK, FALLBACKS, OTHER_OWNER, OWNER, QUORUMS, Shop, add, delete, key, put, remove,
};

#[tokio::test(start_paused = true)]
async fn both_sides_change_a_cart_and_a_remove_takes_only_what_it_has_seen() {
    let shop = Shop::open().await;
    for action in [
        add("milk", 3),
        add("jam", 1),
        put("eggs", "6", 0),
        add("tea", 2),
    ] {
        shop.map(OWNER, action).await;
    }
    shop.agrees_on(Kind::Map, "eggs=6 jam#1 milk#3 tea#2").await;

    shop.cut(&[OWNER, FALLBACK]).await;
    for action in [
        remove("milk"),
        remove("jam"),
        add("eggs", 1),
        put("tea", "green", 0),
    ] {
        shop.map(OTHER_OWNER, action).await;
    }
    for action in [add("milk", 1), add("eggs", 1), add("tea", 5)] {
        assert!(shop.map(FALLBACK, action).await.degraded);
    }

    shop.cut(&[]).await;
    shop.agrees_on(Kind::Map, "eggs#8 milk#1 tea=green#5").await;
}

#[tokio::test(start_paused = true)]
async fn a_side_without_an_owner_writes_and_concurrent_types_are_both_kept() {
    let shop = Shop::open().await;
    shop.send(OWNER, Kind::Set, put("tea", "", 0))
        .await
        .unwrap();
    assert_eq!(
        shop.refusal(Kind::Counter, add("", 1)).await,
        Reason::WrongType
    );
    assert_eq!(shop.refusal(Kind::Map, delete()).await, Reason::WrongType);

    shop.cut(&FALLBACKS).await;
    for at in FALLBACKS {
        shop.send(at, Kind::Counter, add("", 4)).await.unwrap();
    }

    shop.cut(&[]).await;
    shop.agrees_on(Kind::Counter, "#8").await;
    shop.agrees_on(Kind::Set, "tea").await;
    assert_eq!(
        shop.map(OWNER, Action::Kinds).await.kinds,
        [Kind::Counter, Kind::Set]
    );

    shop.send(OWNER, Kind::Set, delete()).await.unwrap();
    assert_eq!(
        shop.refusal(Kind::Set, put("tea", "", 0)).await,
        Reason::WrongType
    );
}

#[tokio::test(start_paused = true)]
async fn an_expired_field_brings_back_no_addition_that_it_has_replaced() {
    let shop = Shop::open().await;
    shop.map(OWNER, add("milk", 3)).await;
    shop.agrees_on(Kind::Map, "milk#3").await;

    shop.cut(&[OWNER, FALLBACK]).await;
    shop.map(OTHER_OWNER, put("milk", "sold out", 1)).await;
    shop.map(OWNER, add("milk", 1)).await;
    let field = key().with_sort(sort_key(Kind::Map, b"milk")).unwrap();
    let stored = || {
        shop.nodes[OTHER_OWNER]
            .store()
            .get(&field)
            .unwrap()
            .unwrap()
    };
    until(async || stored().values().all(|(_, value)| value.is_tombstone())).await;

    shop.cut(&[]).await;
    shop.agrees_on(Kind::Map, "milk#1").await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_counter_leaves_no_record_and_begins_again_at_zero() {
    let shop = Shop::open().await;
    for at in 0..5 {
        shop.map(at, add("milk", 3)).await;
    }
    assert_eq!(shop.map(OWNER, delete()).await.count, 1);

    let field = key().with_sort(sort_key(Kind::Map, b"milk")).unwrap();
    for node in &shop.nodes {
        until(async || node.store().get(&field).unwrap().is_none()).await;
    }

    shop.map(OWNER, add("milk", 0)).await;
    shop.agrees_on(Kind::Map, "milk#0").await;
}

#[tokio::test(start_paused = true)]
async fn ranges_of_items_pass_over_the_elements_of_their_key() {
    let shop = Shop::open().await;
    let service = shop.nodes[FALLBACK].service();
    let entries = Vec::from_iter((0..200).map(|number| Entry::member(format!("{number}"))));
    let added = shop
        .send(OWNER, Kind::Set, Action::Put { entries, ttl: None })
        .await;
    assert_eq!(added.unwrap().count, 200);

    let put_item = async |sort: &Bytes| {
        let mut request = Request::new("shop", "cart", Write::put("item"));
        request.sort = Some(sort.clone());
        service.send::<Values>(&Trusted, request).await
    };
    let mut sorts = [&b"a"[..], b"\xff\xff"].map(Bytes::from);
    for sort in &sorts {
        put_item(sort).await.unwrap();
    }
    let reserved = put_item(&sort_key(Kind::Set, b"1")).await;
    assert_eq!(reserved.unwrap_err().reason, Reason::Malformed);

    for reverse in [false, true] {
        let mut range = Range::default();
        range.reverse = reverse;
        range.limit = Some(2);
        let page: Items = service
            .send(&Trusted, Request::new("shop", "cart", range))
            .await
            .unwrap();
        assert_eq!(
            Vec::from_iter(page.items.into_iter().map(|item| item.sort)),
            sorts
        );
        sorts.reverse();
    }

    let all = Request::new("shop", "cart", DeleteRange::default());
    assert_eq!(
        service.send::<Deleted>(&Trusted, all).await.unwrap().count,
        2
    );
    let size = shop
        .send(OWNER, Kind::Set, Action::Size { from: Bytes::new() })
        .await;
    assert_eq!(size.unwrap().count, 200);
    assert_eq!(
        shop.send(OWNER, Kind::Set, delete()).await.unwrap().count,
        200
    );
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_changes_nothing() {
    let shop = Shop::open().await;
    for action in [
        add("full", i64::MAX),
        put("note", "ring", 0),
        put("offer", "5", 600),
    ] {
        shop.map(OWNER, action).await;
    }

    for (settings, action, reason) in [
        (QUORUMS, add("full", 1), Reason::OutOfBounds),
        (QUORUMS, add("note", 1), Reason::NotANumber),
        (QUORUMS, add("offer", 1), Reason::Ttl),
        (
            QUORUMS,
            Action::Remove(vec![Bytes::new(); 1_001]),
            Reason::Count,
        ),
        (
            QUORUMS,
            Action::Get(vec![vec![0; 65_536].into()]),
            Reason::Length,
        ),
        ("ttl-s=60", add("milk", 1), Reason::KeyspaceKind),
        ("value-bytes-max=4", put("note", "knock", 0), Reason::Length),
    ] {
        set_keyspace(&shop.nodes, "shop", settings).await;
        assert_eq!(shop.refusal(Kind::Map, action).await, reason);
    }
    shop.agrees_on(Kind::Map, "full#9223372036854775807 note=ring offer=5")
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_quota_refuses_all_members_of_a_request_or_none() {
    let shop = Shop::open().await;
    let members = |count| Action::Put {
        entries: (0..count)
            .map(|number| Entry::member(format!("{number}")))
            .collect(),
        ttl: None,
    };
    shop.send(OWNER, Kind::Set, members(100)).await.unwrap();
    set_keyspace(&shop.nodes, "shop", &format!("keys-max=5 {QUORUMS}")).await;

    // The quota holds once the nodes have counted.
    until(async || {
        shop.send(OWNER, Kind::Set, remove("probe")).await.unwrap();
        shop.send(FALLBACK, Kind::Set, put("probe", "", 0))
            .await
            .is_err()
    })
    .await;

    assert_eq!(
        shop.refusal(Kind::Set, members(200)).await,
        Reason::KeysQuota
    );
    assert_eq!(
        shop.send(FALLBACK, Kind::Set, members(100))
            .await
            .unwrap()
            .count,
        0
    );
    let size = shop
        .send(OWNER, Kind::Set, Action::Size { from: Bytes::new() })
        .await;
    assert_eq!(size.unwrap().count, 100);
}

#[tokio::test(start_paused = true)]
async fn an_addition_without_its_quorum_counts_once_and_advises_no_repeat() {
    let shop = Shop::open().await;
    let links = shop.nodes[1..]
        .iter()
        .map(|to| (shop.nodes[OWNER].id(), to.id()));
    shop.network.mute_links.lock().extend(links);

    let failure = shop
        .send(OWNER, Kind::Counter, add("", 1))
        .await
        .unwrap_err();
    assert_eq!(failure.reason, Reason::Unacknowledged);
    assert!(!failure.message.contains("repeat"), "{failure}");

    shop.network.mute_links.lock().clear();
    shop.agrees_on(Kind::Counter, "#1").await;
}

#[tokio::test(start_paused = true)]
async fn a_witness_saves_the_search_for_the_type_only_while_it_exists() {
    const SCAN: Duration = Duration::from_millis(20);

    let shop = Shop::open().await;
    *shop.network.delays.lock() = shop.nodes.iter().map(|node| (node.id(), SCAN)).collect();
    let scans_for = async |name| {
        let began = Instant::now();
        shop.map(FALLBACK, add(name, 1)).await;
        began.elapsed() >= SCAN
    };

    shop.map(OWNER, add("eggs", 1)).await;
    assert!(scans_for("milk").await);
    assert!(!scans_for("tea").await);
    assert_eq!(
        shop.refusal(Kind::Set, put("salt", "", 0)).await,
        Reason::WrongType
    );

    shop.map(OWNER, delete()).await;
    shop.send(OWNER, Kind::Set, put("eggs", "", 0))
        .await
        .unwrap();
    assert_eq!(
        shop.refusal(Kind::Map, add("tea", 1)).await,
        Reason::WrongType
    );
}

#[tokio::test(start_paused = true)]
async fn an_owner_with_outdated_elements_refuses_their_type() {
    let mut accepted = Vec::new();
    let calls = [
        (Kind::Map, put("tea", "1", 0)),
        (Kind::Map, add("eggs", 1)),
        (Kind::Map, remove("tea")),
        (Kind::Map, Action::Get(vec!["tea".into()])),
        (Kind::Map, Action::Size { from: Bytes::new() }),
        (Kind::Counter, add("", 1)),
    ];
    for (kind, action) in calls.into_iter().step_by(by_tier(5, 1)) {
        let shop = Shop::open().await;
        let name = if kind == Kind::Map { "eggs" } else { "" };
        shop.send(OTHER_OWNER, kind, add(name, 1)).await.unwrap();
        shop.agrees_on(kind, &format!("{name}#1")).await;

        // One owner misses the change of the type.
        let links = shop.nodes[1..]
            .iter()
            .map(|from| (from.id(), shop.nodes[OWNER].id()));
        shop.network.mute_links.lock().extend(links);
        shop.send(OTHER_OWNER, kind, delete()).await.unwrap();
        shop.send(OTHER_OWNER, Kind::Set, put("salt", "", 0))
            .await
            .unwrap();

        match shop.send(OWNER, kind, action.clone()).await {
            Ok(_) => accepted.push((kind, action)),
            Err(failure) => assert_eq!(failure.reason, Reason::WrongType),
        }
    }
    assert!(accepted.is_empty(), "{accepted:?}");
}
