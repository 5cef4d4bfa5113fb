//! The URL of a Redis: `redis[s]://[USER:PASSWORD@]HOST[:PORT][/DATABASE]`.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use bytes::Bytes;
use percent_encoding::percent_decode_str;

const DEFAULT_PORT: u16 = 6379;

/// A parsed URL. It is printed without user and password, and no error quotes a part of it.
#[derive(Clone)]
pub(crate) struct Url {
    pub(super) has_tls: bool,
    pub(super) user: Option<Bytes>,
    pub(super) password: Option<Bytes>,
    pub(super) host: String,
    pub(super) port: u16,
    pub(crate) database: Option<u32>,
}

impl FromStr for Url {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or_default();
        let has_tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => {
                return Err(
                    "must be a file on this machine, or begin with redis:// or rediss://; use a \
                     pipe for remote files",
                );
            }
        };

        // The last `@` counts, since passwords are often pasted without percent-encoding.
        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        // A single word is the password, as for redis-cli.
        let (user, password) = credentials.split_once(':').unwrap_or(("", credentials));
        if rest.contains(['?', '#']) {
            return Err("takes no options; write redis://USER:PASSWORD@HOST:PORT/DATABASE");
        }

        let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = host_and_port(server)?;
        let database = (!database.is_empty()).then(|| database.parse()).transpose();

        Ok(Self {
            has_tls,
            user: decoded(user),
            password: decoded(password),
            host: host.to_owned(),
            port,
            database: database.map_err(|_| "the database after `/` must be a number")?,
        })
    }
}

fn host_and_port(server: &str) -> Result<(&str, u16), &'static str> {
    let (host, port) = match server.rsplit_once(':') {
        Some((host, port)) if !server.ends_with(']') => (host, port.parse()),
        _ => (server, Ok(DEFAULT_PORT)),
    };
    let port = port.map_err(|_| "the port must be a number of at most 65535")?;

    let is_of_name = |letter: char| letter.is_alphanumeric() || "-._".contains(letter);
    match host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        Some(address) if address.parse::<Ipv6Addr>().is_ok() => Ok((address, port)),
        None if !host.is_empty() && host.chars().all(is_of_name) => Ok((host, port)),
        _ => Err("the host must be a name, an IPv4 address, or an IPv6 address in brackets"),
    }
}

fn decoded(text: &str) -> Option<Bytes> {
    (!text.is_empty()).then(|| percent_decode_str(text).collect())
}

impl fmt::Display for Url {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        let scheme = if self.has_tls { "rediss" } else { "redis" };
        if host.contains(':') {
            write!(out, "{scheme}://[{host}]:{port}")
        } else {
            write!(out, "{scheme}://{host}:{port}")
        }
    }
}

impl fmt::Debug for Url {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_but_the_host_may_be_left_out() {
        for (text, shown, user, password, database) in [
            ("redis://h", "redis://h:6379", "", "", None),
            ("REDISS://:p@h:1/", "rediss://h:1", "", "p", None),
            ("redis://p@[::1]/3", "redis://[::1]:6379", "", "p", Some(3)),
            ("redis://u:@[::1]:1/0", "redis://[::1]:1", "u", "", Some(0)),
            ("redis://%3A:%25@/:?@h:1", "redis://h:1", ":", "%@/:?", None),
        ] {
            let url: Url = text.parse().unwrap();
            assert_eq!(format!("{url:?}"), shown);
            assert_eq!(url.user.unwrap_or_default(), user, "{text}");
            assert_eq!(url.password.unwrap_or_default(), password, "{text}");
            assert_eq!(url.database, database, "{text}");
        }
    }

    #[test]
    fn an_error_names_the_part() {
        for (text, part) in [
            ("s3://bucket", "redis://"),
            ("redis://", "host"),
            ("redis://::1", "host"),
            ("redis://h:65536", "port"),
            ("redis://h/one", "database"),
            ("redis://h?db=1", "options"),
        ] {
            assert!(text.parse::<Url>().unwrap_err().contains(part), "{text}");
        }
    }
}
