//! Reads and writes the causal context of a key as base64, in HTTP headers and JSON fields. The
//! context also marks how far a key with many values has been read in pages.

use axum::http::{HeaderMap, HeaderValue};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD as BASE64};
use bytes::Bytes;
use dynamokv_api::Failure;

use crate::prefer::prefers;
use crate::problem::Problem;

/// The header of a causal context. Opaque: send the value of the last response for a key with the
/// next write to it.
pub const CONTEXT_HEADER: &str = "dynamokv-context";

/// The request header for the next page of a key: the context of the last page.
pub(crate) const AFTER_HEADER: &str = "dynamokv-after";

/// The response header that announces more values: continue with [`AFTER_HEADER`].
pub(crate) const MORE_HEADER: &str = "dynamokv-more";

/// Longest context in a header, for a caller that prefers the body: 2,048 characters. By default,
/// nginx has 4 KiB for all headers of a response.
const IN_HEADER_BYTES_MAX: usize = 1_536;

/// A context is base64url without padding.
#[cfg(test)]
pub(crate) const PATTERN: &str = "^[A-Za-z0-9_-]*$";

/// Returns whether the response to a request with these headers has this context only in its body.
pub(crate) fn belongs_in_body(request: &HeaderMap, context: &[u8]) -> bool {
    context.len() > IN_HEADER_BYTES_MAX && prefers(request, "context-in-body")
}

/// Returns the context of a write; empty if it has none.
pub(crate) fn of_request(headers: &HeaderMap) -> Result<Bytes, Problem> {
    in_header(headers, CONTEXT_HEADER)
}

/// Returns the context in a header; empty if it is missing.
pub(crate) fn in_header(headers: &HeaderMap, name: &str) -> Result<Bytes, Problem> {
    let text = headers.get(name).map(HeaderValue::as_bytes);
    Ok(parse(name, text.unwrap_or_default())?)
}

/// Parses the context in the header or field `name`. It may be in standard base64, as the command
/// line prints it.
pub(crate) fn parse(name: &str, text: &[u8]) -> Result<Bytes, Failure> {
    let bytes = BASE64.decode(text).or_else(|_| STANDARD.decode(text));
    let bytes = bytes.map_err(|error| {
        Failure::malformed(format!(
            "{name}: {error}; send the context of an earlier response unchanged"
        ))
    })?;
    Ok(bytes.into())
}

pub(crate) fn text(context: &[u8]) -> String {
    BASE64.encode(context)
}

/// Adds the context to a response.
pub(crate) fn add_to(headers: &mut HeaderMap, context: &[u8]) {
    // Base64 has no characters that are invalid in a header.
    if let Ok(value) = HeaderValue::from_str(&text(context)) {
        headers.insert(CONTEXT_HEADER, value);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_context_survives_a_header(context in prop::collection::vec(any::<u8>(), 0..100)) {
            let mut headers = HeaderMap::new();
            add_to(&mut headers, &context);
            prop_assert_eq!(of_request(&headers).unwrap(), &context);
            prop_assert_eq!(parse("", STANDARD.encode(&context).as_bytes()).unwrap(), context);
        }
    }

    #[test]
    fn an_invalid_context_error_names_the_header() {
        let headers = HeaderMap::from_iter([(
            CONTEXT_HEADER.parse().unwrap(),
            HeaderValue::from_static("a b"),
        )]);
        let problem = of_request(&headers).unwrap_err();
        assert!(format!("{problem:?}").contains(CONTEXT_HEADER));
    }
}
