//! Serves the files of the console's page, and keeps the pages of other hosts away from its routes.
//!
//! *Spares* are the consoles of other members, to which a page turns if its own console dies. So
//! their pages may send requests to this one, and the policy of this page allows requests to them.

use axum::Extension;
use axum::http::header::{self, HOST, ORIGIN};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_http::{AllowedHosts, Site};
use subtle::ConstantTimeEq;

/// The header that each request to the routes must have. Only a script can add a header, and a
/// script of another host only after a CORS preflight.
const PROOF: &str = "x-dynamokv-console";
/// Consoles to which a page may turn.
const SPARES_MAX: usize = 16;

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("../assets/", $name)))),*] };
}
const FILES: &[(&str, &str)] = files!(
    "index.html" "style.css" "icon.svg" "main.js" "api.js" "dom.js" "format.js" "bytes.js" "parts.js"
    "ring.js" "chart.js" "overview.js" "data.js" "browse.js" "key.js" "editor.js" "changes.js" "events.js"
    "survival.js" "listing.js" "spelling.js" "visits.js"
    "maintenance.js" "playground.js" "crdts.js" "cancel.js" "deletion.js"
);

/// Checks each request before the routes get it, and answers those for files.
pub(crate) struct Screen {
    pub(crate) hosts: AllowedHosts,
    /// Returns the addresses of all consoles of the cluster.
    pub(crate) others: Box<dyn Fn() -> Vec<String> + Send + Sync>,
    /// The value that [`PROOF`] must have.
    pub(crate) secret: Option<String>,
}

impl Screen {
    /// Returns the consoles that the policy of the page allows.
    pub(crate) fn spares(&self) -> Vec<String> {
        // The addresses go into a header and into files, so they must have no special characters.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-:".contains(&byte);
        let others = (self.others)().into_iter();
        others
            .filter(|other| other.bytes().all(is_plain))
            .take(SPARES_MAX)
            .collect()
    }

    /// Returns whether the page is this console, or that of another member.
    fn is_friend(&self, origin: &str, host: &str) -> bool {
        let Some((_, from)) = origin.split_once("://") else {
            return false;
        };
        let is_local = |host: &str| ["localhost", "127.0.0.1", "[::1]"].contains(&host);
        let is_console = |other: &String| {
            let both = from.rsplit_once(':').zip(other.rsplit_once(':'));
            both.is_some_and(|((host, port), (known, its_port))| {
                let is_alias = is_local(host) && is_local(known) || self.hosts.lists(host);
                port == its_port && (host.eq_ignore_ascii_case(known) || is_alias)
            })
        };
        from.eq_ignore_ascii_case(host) || (self.others)().iter().any(is_console)
    }

    fn refusal(&self, headers: &HeaderMap) -> Option<&'static str> {
        let host = text(headers, HOST).unwrap_or_default();
        if !self.hosts.knows(host) {
            return Some("host: this name is not in `allowed-hosts`");
        }
        let is_foreign = text(headers, ORIGIN).is_some_and(|origin| !self.is_friend(origin, host));
        is_foreign.then_some("origin: a page of another host may not use the console")
    }

    fn file(&self, path: &str) -> Option<Response> {
        let wanted = if path == "/" {
            "index.html"
        } else {
            path.strip_prefix('/')?
        };
        let (_, content) = FILES.iter().find(|(name, _)| *name == wanted)?;
        let media_type = match wanted.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "text/javascript; charset=utf-8",
        };
        let spares = self.spares().join(" ");
        let policy = format!(
            "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; \
             form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
             connect-src 'self' {spares}"
        );
        let headers = [
            (header::CONTENT_TYPE, media_type),
            (header::CONTENT_SECURITY_POLICY, &policy),
        ];
        // A script cannot read its policy, and a later answer may name other consoles.
        Some((headers, content.replace("%spares%", &spares)).into_response())
    }
}

impl Site for Screen {
    fn answer(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> Option<Response> {
        if let Some(reason) = self.refusal(headers) {
            return Some(forbidden(reason));
        } else if method == Method::OPTIONS {
            // A CORS preflight, whose answer `headers` adds.
            return Some(StatusCode::NO_CONTENT.into_response());
        } else if let Some(file) = method.is_safe().then(|| self.file(uri.path())).flatten() {
            return Some(file);
        }
        let refusal = match (headers.get(PROOF), &self.secret) {
            (None, _) => {
                (StatusCode::NOT_FOUND, "no such page; the console is at /").into_response()
            }
            (Some(given), Some(secret))
                if !bool::from(given.as_bytes().ct_eq(secret.as_bytes())) =>
            {
                forbidden("open the whole address that `dynamokv console` has printed")
            }
            _ => return None,
        };
        Some(refusal)
    }

    fn headers(&self, request: &HeaderMap) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let mut set = |name, value| headers.insert(name, HeaderValue::from_static(value));
        set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
        set(header::REFERRER_POLICY, "same-origin");
        if let Some(origin) = request
            .get(ORIGIN)
            .filter(|_| self.refusal(request).is_none())
        {
            set(
                header::ACCESS_CONTROL_ALLOW_HEADERS,
                "authorization, content-type, x-dynamokv-console",
            );
            set(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, "true");
            set(header::ACCESS_CONTROL_MAX_AGE, "600");
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        }
        headers
    }
}

fn forbidden(reason: &'static str) -> Response {
    let failure = Failure::new(ErrorKind::Denied, Reason::Denied, reason);
    (StatusCode::FORBIDDEN, Extension(failure), reason).into_response()
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pages_of_the_cluster_reach_the_routes() {
        let screen = Screen {
            hosts: AllowedHosts::new(&["n1.example".to_owned()]).unwrap(),
            others: Box::new(|| {
                ["n2.example:7080", "127.0.0.1:7081"]
                    .map(String::from)
                    .into()
            }),
            secret: Some("s".to_owned()),
        };
        for (host, origin, proof, passes) in [
            ("localhost:7080", "", "s", true),
            ("n1.example:7080", "https://n1.example:7080", "s", true),
            ("n1.example:7080", "https://n2.example:7080", "s", true),
            ("127.0.0.1:7080", "http://localhost:7081", "s", true),
            ("localhost:7080", "", "", false),
            ("localhost:7080", "", "t", false),
            ("", "", "s", false),
            (
                "other.example:7080",
                "http://other.example:7080",
                "s",
                false,
            ),
            ("localhost:7080", "http://other.example:7080", "s", false),
            ("localhost:7080", "http://192.0.2.1:7080", "s", false),
            ("localhost:7080", "http://localhost:3000", "s", false),
            ("localhost:7080", "null", "s", false),
        ] {
            let given = [("host", host), ("origin", origin), (PROOF, proof)].into_iter();
            let given = given.filter(|(_, value)| !value.is_empty());
            let headers =
                given.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            let headers = HeaderMap::from_iter(headers);
            let uri = Uri::from_static("/api/top");
            assert_eq!(
                screen.answer(&Method::GET, &uri, &headers).is_none(),
                passes,
                "{headers:?}"
            );
            let is_shared = screen
                .headers(&headers)
                .contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN);
            assert_eq!(is_shared, passes && !origin.is_empty());
        }
    }

    #[test]
    fn the_page_is_small() {
        assert!(
            FILES
                .iter()
                .map(|(_, content)| content.len())
                .sum::<usize>()
                < 150_000
        );
    }
}
