//! Writes the response 300 for a key with several concurrent values, as `multipart/mixed` or as
//! JSON.

use std::collections::BTreeSet;

use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use dynamokv_api::{Value, Values};
use serde::Serialize;

use crate::accept::Format;
use crate::context;

/// The concurrent values of a key. Merge them, and write the result with the context.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Siblings {
    /// The values; at least two, except in pages of a large key.
    values: Vec<Sibling>,
    /// The context of this read, as in the header `dynamokv-context`.
    context: String,
    /// Whether there are more values, as in the header `dynamokv-more`.
    more: bool,
}

/// One of several concurrent values.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Sibling {
    /// The bytes written, in base64.
    #[cfg_attr(test, schemars(extend("contentEncoding" = "base64")))]
    value: String,
    /// The bytes written as text; missing if they are not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    /// Media type, if the writer gave one.
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// Milliseconds since the Unix epoch at which the write was coordinated.
    time_ms: u64,
    /// The write's dot in the version vector, for display.
    clock: String,
    /// Milliseconds since the Unix epoch at which the value expires; missing if it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
}

/// When a value expires, in milliseconds since the Unix epoch.
pub(crate) const EXPIRES_HEADER: &str = "dynamokv-expires-ms";

/// Returns the response 300 with all values.
pub(crate) fn answer(form: Format, reply: Values) -> Response {
    let context = reply.context.clone();
    let more = reply.more;
    let (content_type, body) = match form {
        Format::Json => ("application/json".to_owned(), json(reply)),
        Format::Multipart => multipart(&reply.values),
    };
    let mut response = (StatusCode::MULTIPLE_CHOICES, body).into_response();
    let headers = response.headers_mut();
    describe(headers, &content_type);
    context::add_to(headers, &context);
    if more {
        headers.insert(context::MORE_HEADER, HeaderValue::from_static("true"));
    }
    response
}

/// Sets the media type of a body that clients wrote. A browser neither guesses another type, nor
/// runs the body as a page of this server.
pub(crate) fn describe(headers: &mut HeaderMap, media_type: &str) {
    if let Ok(value) = HeaderValue::from_str(media_type) {
        headers.insert(CONTENT_TYPE, value);
    }
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // Compared as a whole: of `text/plain, text/html`, a browser takes the last.
    if !matches!(
        media_type,
        "application/octet-stream" | "application/json" | "text/plain"
    ) {
        let inert = HeaderValue::from_static("sandbox; default-src 'none'");
        headers.insert(CONTENT_SECURITY_POLICY, inert);
    }
}

impl From<Value> for Sibling {
    fn from(value: Value) -> Self {
        Self {
            value: BASE64.encode(&value.bytes),
            text: str::from_utf8(&value.bytes).ok().map(str::to_owned),
            content_type: value.content_type,
            time_ms: value.time.millis(),
            clock: value.clock,
            expires_ms: value.expires_ms,
        }
    }
}

fn json(reply: Values) -> Vec<u8> {
    let siblings = Siblings {
        context: context::text(&reply.context),
        more: reply.more,
        values: reply.values.into_iter().map(Sibling::from).collect(),
    };
    // The document has only strings and numbers, so serialization cannot fail.
    serde_json::to_vec(&siblings).unwrap_or_default()
}

/// Returns the content type, which includes the boundary, and the body.
fn multipart(values: &[Value]) -> (String, Vec<u8>) {
    let boundary = boundary(values);
    let mut body = Vec::new();
    for value in values {
        let content_type = content_type(value);
        let head = format!(
            "--{boundary}\r\ncontent-type: {content_type}\r\ncontent-length: {}\r\ndynamokv-time-ms: {}\r\ndynamokv-clock: {}\r\n",
            value.bytes.len(),
            value.time.millis(),
            value.clock,
        );
        body.extend_from_slice(head.as_bytes());
        if let Some(expires_ms) = value.expires_ms {
            body.extend_from_slice(format!("{EXPIRES_HEADER}: {expires_ms}\r\n").as_bytes());
        }
        body.extend_from_slice(b"\r\n");
        body.extend_from_slice(&value.bytes);
        body.extend_from_slice(b"\r\n");
    }
    body.extend_from_slice(format!("--{boundary}--\r\n").as_bytes());
    (format!("multipart/mixed; boundary={boundary}"), body)
}

/// Returns the media type of a value, or the generic one if it is missing or not a valid header.
pub(crate) fn content_type(value: &Value) -> &str {
    value
        .content_type
        .as_deref()
        .filter(|text| !text.is_empty() && HeaderValue::from_str(text).is_ok())
        .unwrap_or("application/octet-stream")
}

/// Returns a boundary that does not occur in any value. It reads the values once, however many
/// would-be boundaries they contain.
fn boundary(values: &[Value]) -> String {
    const PREFIX: &str = "sibling-";
    const DIGITS: usize = 8;

    let bodies = values.iter().map(|value| &value.bytes);
    let taken: BTreeSet<&[u8]> = bodies
        .flat_map(|body| body.windows(PREFIX.len() + DIGITS))
        .filter(|window| window.starts_with(PREFIX.as_bytes()))
        .collect();

    // There are far more numbers of that length than fit into the values.
    let mut number = 0_u32;
    loop {
        let boundary = format!("{PREFIX}{number:0DIGITS$x}");
        if !taken.contains(boundary.as_bytes()) {
            return boundary;
        }
        number += 1;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn of_bytes(bytes: String) -> Value {
        Value::new(bytes.into(), dynamokv_api::HybridTime(0), String::new())
    }

    /// Splits a body by its boundary alone, as any reader would.
    fn parts(content_type: &str, body: &[u8]) -> Vec<Vec<u8>> {
        let boundary = content_type.split_once("boundary=").unwrap().1;
        let body = String::from_utf8_lossy(body).into_owned();
        let end = format!("--{boundary}--\r\n");
        let body = body.strip_suffix(&end).unwrap();
        let begin = format!("--{boundary}\r\n");
        let parts = body.split(&begin).skip(1);
        parts
            .map(|part| {
                let (_, body) = part.split_once("\r\n\r\n").unwrap();
                body.strip_suffix("\r\n").unwrap().as_bytes().to_vec()
            })
            .collect()
    }

    proptest! {
        /// Includes values that look like boundaries.
        #[test]
        fn multipart_preserves_the_values(values in prop::collection::vec("(-|sibling-0{7}[0-3]|--sibling-0{8}\r\n|[ -~\r\n]){0,9}", 2..5)) {
            let of = |value: &String| of_bytes(value.clone());
            let (content_type, body) = multipart(&values.iter().map(of).collect::<Vec<_>>());
            let bodies: Vec<Vec<u8>> = values.iter().map(|value| value.clone().into_bytes()).collect();
            prop_assert_eq!(parts(&content_type, &body), bodies);
        }
    }

    /// A search of the value for each candidate in turn would read it 100,000 times.
    #[test]
    fn a_value_that_is_full_of_boundaries_gets_another_one() {
        let numbers = 0..100_000;
        let text = numbers.map(|it| format!("sibling-{it:08x}sibling-{it:x}"));
        let text: String = text.collect();

        let boundary = boundary(&[of_bytes(text.clone())]);
        assert!(!text.contains(&boundary), "{boundary}");
    }

    #[test]
    fn invalid_media_types_are_replaced() {
        let of = |text: &str| {
            let mut value = of_bytes(String::new());
            value.content_type = Some(text.to_owned());
            value
        };
        assert_eq!(content_type(&of("text/plain")), "text/plain");
        for text in ["", "a\r\nset-cookie: b"] {
            assert_eq!(content_type(&of(text)), "application/octet-stream");
        }
    }
}
