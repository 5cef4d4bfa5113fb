//! Conditional writes: the version of a linearizable key is its entity tag.

use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderValue, StatusCode};

use crate::problem::Problem;

/// Returns the version that a write requires; 0 if the key must not exist.
pub(crate) fn of_request(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    let all = |name| headers.get_all(name).iter().collect::<Vec<_>>();
    let (name, version) = match (all(IF_MATCH).as_slice(), all(IF_NONE_MATCH).as_slice()) {
        ([], []) => return Ok(None),
        ([tag], []) => (IF_MATCH, version_in(tag)),
        ([], tags) => (IF_NONE_MATCH, (tags == ["*"]).then_some(0)),
        _ => (IF_MATCH, None),
    };
    version.map(Some).ok_or_else(|| {
        let detail = format!(
            "{name}: a linearizable keyspace supports `if-none-match: *`, or `if-match` with one etag in its quotes; in other keyspaces send the dynamokv-context of a read"
        );
        Problem::new(StatusCode::NOT_IMPLEMENTED, detail)
    })
}

fn version_in(tag: &HeaderValue) -> Option<u64> {
    let digits = tag.to_str().ok()?.strip_prefix('"')?.strip_suffix('"')?;
    digits.parse().ok().filter(|version| *version > 0)
}
