//! Reads the header `prefer` (RFC 7240). It carries the options that a node of an earlier release
//! may ignore, whereas that node would refuse an unknown query parameter.

use axum::http::HeaderMap;

/// Returns whether a request with these headers states the preference.
pub(crate) fn prefers(request: &HeaderMap, preference: &str) -> bool {
    let lists = request.get_all("prefer").iter();
    let mut stated = lists.flat_map(|list| list.to_str().unwrap_or_default().split(','));
    stated.any(|each| each.trim().eq_ignore_ascii_case(preference))
}
