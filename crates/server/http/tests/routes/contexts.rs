//! Contexts that are too long for the headers of a proxy.

use dynamokv_http::CONTEXT_HEADER;

use crate::{call, path, router};

#[tokio::test]
async fn only_a_long_context_moves_to_the_body_and_only_on_request() {
    for (method, header, usual, in_body) in [
        ("GET", "dynamokv-after", 300, 300),
        ("PUT", CONTEXT_HEADER, 204, 200),
        ("DELETE", CONTEXT_HEADER, 204, 200),
    ] {
        // The context of the store begins with the one that it has got.
        let send = async |length, prefer| {
            let context = "A".repeat(length);
            let headers = [(header, context.as_str()), ("prefer", prefer)];
            call(&router(), method, &path(b"cart"), &headers, "").await
        };

        let short = send(2_044, "context-in-body").await;
        assert!(short.headers.contains_key(CONTEXT_HEADER), "{method}");

        let unasked = send(2_052, "wait=5").await;
        let asked = send(2_052, "wait=5, Context-In-Body").await;
        assert_eq!(
            [short.status, unasked.status, asked.status],
            [usual, usual, in_body]
        );
        assert!(!asked.headers.contains_key(CONTEXT_HEADER), "{method}");
        assert_eq!(asked.json()["context"], unasked.header(CONTEXT_HEADER));
    }
}
