//! Writes and parses entity tags. Only a linearizable key has one: its version in quotes. Version 0
//! stands for a key that does not exist.

use axum::http::header::ETAG;
use axum::response::Response;

/// Returns the entity tag of a version, if the key has one.
pub(crate) fn of(version: Option<u64>) -> Option<String> {
    let version = version.filter(|version| *version > 0)?;
    Some(format!("\"{version}\""))
}

/// Adds the entity tag of a version to a response, if the key has one.
pub(crate) fn tagged(mut response: Response, version: Option<u64>) -> Response {
    if let Some(tag) = of(version).and_then(|tag| tag.parse().ok()) {
        response.headers_mut().insert(ETAG, tag);
    }
    response
}

/// The value of `if-match` or `if-none-match`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Tags {
    /// `*`.
    Any,
    /// The versions in a list of tags. A tag that no key can have is left out.
    Versions(Vec<u64>),
}

impl Tags {
    /// Returns `None` if `text` is neither `*` nor a list of tags.
    ///
    /// A weak tag counts like a strong one, although RFC 9110 lets it fail `if-match`. A proxy that
    /// compresses makes tags weak, and they still name one version exactly.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if text.trim() == "*" {
            return Some(Self::Any);
        }
        let mut rest = text;
        let mut versions = Vec::new();
        loop {
            rest = rest.trim_start_matches([' ', '\t', ',']);
            if rest.is_empty() {
                return Some(Self::Versions(versions));
            }
            let weak = rest.strip_prefix("W/");
            // A tag may contain commas.
            let (tag, after) = weak.unwrap_or(rest).strip_prefix('"')?.split_once('"')?;
            versions.extend(version_in(tag));
            rest = after;
        }
    }

    /// Returns whether they match a key that exists. Only a linearizable one has a version.
    pub(crate) fn match_key(&self, version: Option<u64>) -> bool {
        match self {
            Self::Any => true,
            Self::Versions(versions) => version.is_some_and(|version| versions.contains(&version)),
        }
    }
}

/// Tags are compared as text: `"07"` and `"+7"` are not `"7"`.
fn version_in(tag: &str) -> Option<u64> {
    tag.parse().ok().filter(|_| !tag.starts_with(['0', '+']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_yield_the_versions_that_can_match() {
        let versions = |versions: &[u64]| Some(Tags::Versions(versions.to_vec()));
        for (text, tags) in [
            (" * ", Some(Tags::Any)),
            ("", versions(&[])),
            (r#""7",, W/"8" ,"9""#, versions(&[7, 8, 9])),
            (r#""a,7", "0", "07", "+7""#, versions(&[])),
            ("7", None),
            (r#""7"#, None),
            (r#"*, "7""#, None),
        ] {
            assert_eq!(Tags::parse(text), tags, "{text}");
        }
    }
}
