//! Golden bytes of the peer requests, and of their answers.

use dynamokv_handoff::repair::node::decode_request;
use dynamokv_testkit::golden::{check_fields, from_hex};

use super::keyspace_count::{Count, CountKeys, Cursor, Part, Types};
use super::records::RaiseFloor;
use crate::base::peer_request::{PeerRequest, number_of};
use crate::base::subscribers::{Subscribe, WakeUp};
use crate::cluster::catalog::{FetchCatalog, MergeCatalog};
use crate::cluster::probes::ProbeHealth;
use crate::cluster::quotas::reports::ReportUsage;
use crate::cluster::settings::Creations;
use crate::membership::decision::joiners::ReportStage;
use crate::membership::keyspace_creation::ReportCreations;
use crate::requests::crdt::size::SumElements;
use crate::requests::keys::count::sums::SumKeys;
use crate::requests::records::scan::ScanRecords;
use crate::requests::watch::subscriptions::{RenewSubscriptions, WakeSubscriber};

#[test]
fn each_peer_request_and_its_answer_are_stable() {
    check::<MergeCatalog>(
        "0a 09 0a0161120212001a00",
        "0a020801 12090a0161120212001a00",
    );
    check::<FetchCatalog>("12 03 08ac02", "0a020801 18ac02");
    check::<ReportCreations>("1a 00", "1a050a01611001");
    check::<ReportUsage>("22 00", "0a0161");
    check::<CountKeys>("2a 00", "0a030a0161 12021001");
    check::<CountKeys>("2a 05 1001 1a01ff", "");
    check::<ScanRecords>("32 04 0a00 4801", "0a030a01ff 3001");
    check::<SumElements>(
        "7a 0d 0a0161 120162 1a0163 2001 2801",
        "0a 19 0a0163 1001 190100000000000000 210200000000000000 2801",
    );
    check::<SumKeys>(
        "8201 07 0a0161 12020001",
        "0a00 0a0b 0802 110100000000000000",
    );
    check::<RaiseFloor>("38 00", "");
    check::<RaiseFloor>("38 8080808010", "");
    check::<ProbeHealth>("42 00", "");
    check::<ProbeHealth>("42 00", "0a0161");
    check::<RenewSubscriptions>("4a 09 090100000000000000", "088080808010");
    check::<WakeSubscriber>("52 0a 0a080100000000000000", "");
    check::<ReportStage>("5a 00", "0a0161");

    let RaiseFloor(floor) = decode_request(from_hex("38 8080808010").into()).unwrap();
    assert_eq!(floor, 1 << 32);
}

/// Checks that these bytes are decoded without a loss, and encoded in the same way.
#[track_caller]
fn check<Q: PeerRequest>(peer_request: &str, answer: &str) {
    assert_eq!(number_of(&from_hex(peer_request)), Ok(Q::NUMBER));
    let decoded: Q = decode_request(from_hex(peer_request).into()).unwrap();
    assert_eq!(decoded.encode_to_vec(), from_hex(peer_request));

    let decoded = decode_request(from_hex(answer).into()).unwrap();
    assert_eq!(Q::answer(&decoded), from_hex(answer));
}

#[test]
fn the_fields_of_subscriptions_and_creations_are_stable() {
    check_fields::<Subscribe>(
        "09 0100000000000000   = from: 1
         11 0100000000000000   = session: 1
         18 8080808010         = sequence: 4294967296
         22 080100000000000000 = added: [1]
         2a 080100000000000000 = removed: [1]",
    );

    check_fields::<WakeUp>("0a 080100000000000000 = tokens: [1]");

    check_fields::<Creations>(
        r#"0a 050a01611001 = refused: {"a": 1}
           12 050a01611001 = empty: {"a": 1}
           1a 050a01611001 = skipping: {"a": 1}"#,
    );
}

#[test]
fn the_fields_in_keyspace_count_are_stable() {
    check_fields::<Cursor>(
        r#"09 0100000000000000 = token: 1
           10 01               = is_linearizable: true
           1a 01ff             = after: Some(b"\xff")"#,
    );
    check_fields::<Part>(
        r#"0a 00   = keyspaces: [{
           12 01ff = next: b"\xff""#,
    );
    check_fields::<Count>(
        r#"0a 0161 = name: "a"
           10 01   = keys: 1
           18 01   = bytes: 1
           22 00   = types: Some({"#,
    );
    check_fields::<Types>(
        "08 01 = items: 1
         10 01 = elements: 1
         18 01 = numbers: 1
         20 01 = with_siblings: 1",
    );
}
