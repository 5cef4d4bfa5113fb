//! Golden bytes of the messages that the node adds to those of `dynamokv_register`.

use dynamokv_testkit::golden::check_fields;

use super::message::{Compare, Digests, Entries, PeerRequest, Submit, Submitted};

#[test]
fn the_fields_in_message_are_stable() {
    check_fields::<PeerRequest>(
        r#"08 8080808010       = epoch: 4294967296
           3a 070a01ff12020a00 = subject: Some(Submit({ key: b"\xff"
           42 040a02ac02       = subject: Some(Compare({ partitions: [300]
           62 040a02ac02       = subject: Some(Lost({ partitions: [300]
           6a 030a01ff         = subject: Some(Reads({ entries: [b"\xff"]
           72 030a01ff         = subject: Some(Accepts({ entries: [b"\xff"]
           8a01 030a01ff       = subject: Some(Prepares({ entries: [b"\xff"]
           9201 030a01ff       = subject: Some(Ahead({ entries: [b"\xff"]"#,
    );

    check_fields::<Submit>(
        r#"0a 01ff         = key: b"\xff"
           12 050a030a01ff = command: { call: { name: b"\xff"
           18 8080808010   = timeout_us: 4294967296
           20 01           = is_near: true"#,
    );

    check_fields::<Submitted>(
        "0a 020801 = outcome: { verdict: Applied
         12 00     = answers: [{
         1a 00     = failure: Some({",
    );

    check_fields::<Compare>("0a 02ac02 = partitions: [300]");

    check_fields::<Entries>(r#"0a 01ff = entries: [b"\xff"]"#);

    check_fields::<Digests>("0a 080100000000000000 = digests: [1]");
}
