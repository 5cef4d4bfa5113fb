//! Message types on disk.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use dynamokv_outbox::{Error, FileStore, Order, Outbox};
use serde::{Deserialize, Serialize};

use crate::support::{bodies, config, on_disk};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u32),
    Host { address: IpAddr },
    Text(String),
}

#[test]
fn untagged_enums_nan_and_any_map_keys_come_back() {
    let directory = tempfile::tempdir().unwrap();
    let address = IpAddr::from([192, 0, 2, 1]);
    let map = BTreeMap::from([
        ((1, true), Untagged::Number(7)),
        ((2, false), Untagged::Host { address }),
        ((3, false), Untagged::Text("7".into())),
    ]);
    let outbox = on_disk(directory.path()).unwrap();
    outbox
        .push("a", (map.clone(), f64::NAN, u128::MAX))
        .unwrap();
    let (read, float, large) = bodies(&outbox).remove(0);
    assert_eq!((read, float.is_nan(), large), (map, true, u128::MAX));
}

#[test]
fn a_later_type_may_add_drop_and_move_fields() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        dropped: bool,
        cents: u32,
    }
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct New {
        cents: u64,
        note: Option<String>,
    }
    let directory = tempfile::tempdir().unwrap();
    let old = Old {
        dropped: true,
        cents: 5,
    };
    on_disk(directory.path()).unwrap().push("a", old).unwrap();
    let new = New {
        cents: 5,
        note: None,
    };
    assert_eq!(bodies::<New, _>(&on_disk(directory.path()).unwrap()), [new]);
}

#[test]
fn a_message_that_could_not_be_read_back_is_refused() {
    #[derive(Serialize, Deserialize)]
    struct Lossy {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        lines: Vec<u8>,
    }
    let directory = tempfile::tempdir().unwrap();
    let outbox = on_disk(directory.path()).unwrap();
    let pushed = outbox.push_all([vec![1], vec![]].map(|lines| ("a", Lossy { lines })));
    assert!(matches!(pushed, Err(Error::Unencodable(_))));
    assert!(outbox.is_empty());
}

#[test]
fn an_undecodable_message_is_named_and_can_be_discarded() {
    for (order, before) in [
        (Order::InOrder, &[1, 4][..]),
        (Order::Unordered, &[1, 4, 3]),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let number = Untagged::Number;
        let text = Untagged::Text("two".into());
        let messages = [
            ("a", number(1)),
            ("a", text),
            ("a", number(3)),
            ("b", number(4)),
        ];
        on_disk(directory.path())
            .unwrap()
            .push_all(messages)
            .unwrap();

        let store = FileStore::open(directory.path()).unwrap();
        let outbox = Outbox::<u32, _>::open(store, config(order, 128)).unwrap();
        let deliver = |arrived: &mut Vec<u32>| {
            outbox.deliver_due(Instant::now(), |_, message| {
                arrived.push(message.body);
                Ok::<_, ()>(())
            })
        };
        let mut arrived = Vec::new();
        let Err(Error::Undecodable { receiver, id, .. }) = deliver(&mut arrived) else {
            panic!("the text was read as a number");
        };
        assert_eq!(arrived, before);
        assert!(outbox.discard(&receiver, id).unwrap());
        deliver(&mut arrived).unwrap();
        assert_eq!(arrived, [1, 4, 3]);
    }
}
