//! Protects a port without authentication from requests that a foreign web page makes a browser
//! send (cross-site requests and DNS rebinding), by checking the headers `Host` and `Origin`.

use std::net::IpAddr;

/// The names under which a server is reached. As a `Host`, `localhost`, IP addresses and names
/// without a dot are always accepted, since no page from the web has them. An `Origin` must equal
/// the request's `Host`, or have one of the listed names.
///
/// A page from elsewhere can make a browser send requests. They have the page's `Origin`, unless
/// the page has pointed its own name at the server: then only their `Host` tells.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AllowedHosts(Vec<String>);

const ANY: &str = "*";

impl AllowedHosts {
    /// Accepts these host names too. `*` accepts any `Host`, but no further `Origin`. The ports of
    /// these names are not compared.
    ///
    /// # Errors
    /// Says which of them is not a host name.
    pub fn new(names: &[String]) -> Result<Self, String> {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
        let hosts = names.iter().map(|name| match host_of(name) {
            ANY => Ok(ANY.to_owned()),
            host if !host.is_empty() && name.bytes().all(plain) => Ok(host.to_owned()),
            _ => Err(format!(
                "has {name:?}, but needs host names such as `kv.example.org`"
            )),
        });
        hosts.collect::<Result<_, _>>().map(Self)
    }

    /// Checks a request by its headers `Host` and `Origin`.
    ///
    /// # Errors
    /// The reason why it is refused.
    pub fn check(&self, host: Option<&str>, origin: Option<&str>) -> Result<(), &'static str> {
        if let Some(origin) = origin {
            let from = origin.split_once("://").map(|(_, from)| from);
            let is_own = |from: &str| host.is_some_and(|to| to.eq_ignore_ascii_case(from));
            if !from.is_some_and(|from| is_own(from) || self.lists(host_of(from))) {
                return Err(
                    "origin: a page of another host may not use this port, which sends no CORS \
                     headers; serve it through a proxy at the page's own host, and add that name \
                     to `allowed-hosts`",
                );
            }
        }
        // DNS rebinding needs a public name, and each of those has a dot.
        if host.is_some_and(|host| host_of(host).contains('.') && !self.knows(host)) {
            return Err("host: this name is not in `allowed-hosts`; add it if it is yours");
        }
        Ok(())
    }

    /// Returns whether `host` or `host:port` has one of the names, `localhost` or an IP address.
    pub fn knows(&self, address: &str) -> bool {
        let host = host_of(address);
        // No page can point the last two at another machine.
        self.lists(host)
            || self.lists(ANY)
            || host.eq_ignore_ascii_case("localhost")
            || host.parse::<IpAddr>().is_ok()
    }

    /// The names, without `*`.
    pub fn names(&self) -> Vec<String> {
        self.0.iter().filter(|name| *name != ANY).cloned().collect()
    }

    /// Returns whether a host is one of the names.
    pub fn lists(&self, host: &str) -> bool {
        self.0.iter().any(|name| name.eq_ignore_ascii_case(host))
    }
}

/// Returns `host` or `host:port` without the port, the brackets of IPv6, and a final dot.
fn host_of(address: &str) -> &str {
    let host = match address.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => address.split(':').next(),
    };
    host.unwrap_or_default().trim_end_matches('.')
}
