//! The answer to a request in HTTP/1, such as that of `curl`, which gRPC cannot serve.

use std::io;
use std::time::Duration;

use dynamokv_serve::Connection;
use tokio::io::AsyncWriteExt;

/// Returns whether the first bytes of a connection are a method of HTTP/1.
pub(super) fn begins(first: &[u8]) -> bool {
    // A connection of HTTP/2 begins with `PRI `, which looks like a method too.
    let is_preface = first.iter().zip(b"PRI ").all(|(byte, of)| byte == of);
    !is_preface && first.first().is_some_and(u8::is_ascii_uppercase)
}

/// Returns the whole response. `address` is the setting `http-listen` of this process.
pub(super) fn response(address: Option<&str>) -> String {
    // Port 0 stands for any free port, so such an address would not help.
    let advice = match address.filter(|address| !address.ends_with(":0")) {
        Some(address) => format!("Keys are served by HTTP at {address}; see /openapi.json there."),
        None => "Keys are served by HTTP from `dynamokv gateway`, on port 8080 by default,\n\
                 and from a node that was started with `--http-listen HOST:PORT`."
            .to_owned(),
    };
    let body = format!("This port of DynamoKV serves gRPC, not HTTP/1.\n{advice}\n");
    format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: {}\r\n\
         connection: close\r\n\r\n{body}",
        body.len()
    )
}

/// Sends the response, and ends the connection.
pub(super) async fn refuse(mut stream: impl Connection, response: &str) -> io::Result<()> {
    let answer = async {
        stream.write_all(response.as_bytes()).await?;
        stream.shutdown().await?;
        // Closing with unread data resets the connection, and the client would lose the response.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    tokio::time::timeout(LINGER_MAX, answer).await?.map(drop)
}

/// Longest wait for the client to read the response and close its side.
const LINGER_MAX: Duration = Duration::from_secs(2);
