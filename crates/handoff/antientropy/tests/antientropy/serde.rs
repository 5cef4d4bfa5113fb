//! Messages survive a round trip in a readable and in a binary format, and invalid ones are
//! refused.

use dynamokv_antientropy::{
    Difference, ExchangeRequest, ExchangeResponse, Item, Listing, Parent, Prefix, Ranges, Sums,
};
use dynamokv_ring::{NodeId, Token, TokenRange};
use proptest::collection::vec;
use proptest::prelude::*;

type Request = ExchangeRequest<String>;
type Response = ExchangeResponse<String>;

fn requests() -> impl Strategy<Value = Request> {
    let parent = (any::<u64>(), 0..=16_u8, 0..=8_u8).prop_map(|(token, length, apart)| {
        Parent::new(Prefix::of(Token(token), length), length + apart).unwrap()
    });
    let listing = (
        vec((any::<u64>(), any::<u128>()), 0..5),
        any::<Option<u64>>(),
    );
    let listing = listing.prop_map(|(items, asker)| {
        let items = items.into_iter().map(|(token, hash)| Item {
            token: Token(token),
            hash,
        });
        let mut items: Vec<Item> = items.collect();
        items.sort();
        let ranges = Ranges::union(vec![TokenRange::ALL]);
        let listing = Listing::new(ranges, items, 1 << 20).unwrap();
        listing.asked_by(asker.map(NodeId))
    });
    prop_oneof![
        (any::<u64>(), any::<u128>()).prop_map(|(from, sum)| Request::Overview {
            from: NodeId(from),
            sum
        }),
        vec(parent, 0..5).prop_map(Request::Sums),
        listing.prop_map(Request::List),
        vec(any::<String>(), 0..5).prop_map(Request::Push),
    ]
}

fn responses() -> impl Strategy<Value = Response> {
    let sums = prop_oneof![
        vec(any::<u128>(), 0..5).prop_map(Sums::Of),
        Just(Sums::TooFine),
        Just(Sums::NotReady),
    ];
    let difference = (
        vec(any::<String>(), 0..3),
        vec(any::<u64>(), 0..3),
        any::<Option<u64>>(),
    );
    let difference = difference.prop_map(|(entries, wanted, until)| Difference {
        entries,
        wanted: wanted.into_iter().map(Token).collect(),
        until: until.map(Token),
        apart: Vec::new(),
    });
    prop_oneof![
        any::<bool>().prop_map(Response::Same),
        vec(sums, 0..5).prop_map(Response::Sums),
        difference.prop_map(Response::Difference),
        Just(Response::Taken),
    ]
}

proptest! {
    #[test]
    fn messages_survive(request in requests(), response in responses()) {
        let text = serde_json::to_string(&(&request, &response)).unwrap();
        let read: (Request, Response) = serde_json::from_str(&text).unwrap();
        prop_assert_eq!((&read.0, &read.1), (&request, &response));
        let bytes = postcard::to_vec(&(&request, &response)).unwrap();
        let read: (Request, Response) = postcard::from_bytes(&bytes).unwrap();
        prop_assert_eq!(read, (request, response));
    }
}

#[test]
fn invalid_messages_are_refused() {
    let prefix = |text: &str| {
        serde_json::from_str::<Prefix>(text)
            .map(Prefix::length)
            .ok()
    };
    assert_eq!(prefix(r#"["8000000000000000", 1]"#), Some(1));
    assert_eq!(prefix(r#"["8000000000000001", 1]"#), None);
    assert_eq!(prefix(r#"["0000000000000000", 25]"#), None);
    let low = r#"{"first":"0000000000000001","last":"0000000000000002"}"#;
    let high = r#"{"first":"0000000000000005","last":"0000000000000006"}"#;
    let ranges = |text: String| {
        serde_json::from_str::<Ranges>(&text)
            .map(|ranges| ranges.len())
            .ok()
    };
    assert_eq!(ranges(format!("[{low},{high}]")), Some(2));
    assert_eq!(ranges(format!("[{high},{low}]")), None);
}
