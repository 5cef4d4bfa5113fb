//! Invalid requests get an error that names the field and its limit.

use dynamokv::rpc::pb::{GetRequest, PutRequest};
use tonic::Code;

use dynamokv_testkit::cluster;

#[tokio::test(start_paused = true)]
async fn bad_input_gets_an_answer_that_names_the_field_and_the_limit() {
    let nodes = cluster(3).await;
    let client = nodes[0].client();
    let context = client.put("k", "v", b"").await.unwrap().context.to_vec();
    let put = |key: &[u8], value: Vec<u8>, context: &[u8], w: Option<u32>| {
        let request = PutRequest {
            key: key.to_vec().into(),
            value: value.into(),
            context: context.to_vec().into(),
            w,
            ..PutRequest::default()
        };
        let client = client.clone();
        async move { client.put_request(request).await.unwrap_err() }
    };
    let mut damaged = context.clone();
    damaged[3] ^= 1;
    let cases = [
        (
            "an empty key",
            put(b"", b"v".to_vec(), b"", None).await,
            "key",
            "65536",
        ),
        (
            "an oversized key",
            put(&[7; 65_537], b"v".to_vec(), b"", None).await,
            "key",
            "65536",
        ),
        (
            "an oversized value",
            put(b"k", vec![7; (4 << 20) + 1], b"", None).await,
            "value",
            "4194304",
        ),
        (
            "a damaged context",
            put(b"k", b"v".to_vec(), &damaged, None).await,
            "context",
            "",
        ),
        (
            "a context of another key",
            put(b"other", b"v".to_vec(), &context, None).await,
            "context",
            "",
        ),
        (
            "w above N",
            put(b"k", b"v".to_vec(), b"", Some(4)).await,
            "w",
            "1..=3",
        ),
    ];
    for (what, error, field, limit) in cases {
        assert_eq!(error.code(), Code::InvalidArgument, "{what}: {error}");
        assert!(
            error.message().contains(field) && error.message().contains(limit),
            "{what}: {error}"
        );
    }
    let request = GetRequest {
        key: "k".into(),
        r: Some(4),
        ..GetRequest::default()
    };
    let error = client.get_request(request).await.unwrap_err();
    assert!(
        error.code() == Code::InvalidArgument && error.message().contains("1..=3"),
        "{error}"
    );
    let error = client.delete("k", b"").await.unwrap_err();
    assert!(
        error.code() == Code::InvalidArgument && error.message().contains("context"),
        "{error}"
    );
    // A stale context is no error. The write is concurrent with what the client had not seen.
    client.put("k", "newer", &context).await.unwrap();
    client.put("k", "stale", &context).await.unwrap();
    assert_eq!(client.values("k").await, ["newer", "stale"]);
    client
        .put("big", &"x".repeat(4 << 20), b"")
        .await
        .expect("the greatest value is taken");
}
