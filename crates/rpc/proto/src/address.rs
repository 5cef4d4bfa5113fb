//! Parses node addresses in the forms that people write, such as a URL or an IPv6 host without
//! brackets, into `host:port` or a gRPC endpoint.

use std::net::Ipv6Addr;

use tonic::transport::Endpoint;

/// The text is not a node address. Write it as `host:port`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid address {address:?}: {reason}; write it as host:port")]
pub struct AddressError {
    /// The given text.
    pub address: String,
    /// What is invalid with it.
    pub reason: &'static str,
}

/// Returns `address` as `host:port`. Accepts a URL such as `http://host:port/`, and an IPv6 host
/// without brackets if a port follows the last colon.
///
/// # Errors
/// Says what is wrong with the address.
pub fn host_port(address: &str) -> Result<String, AddressError> {
    let invalid = |reason| AddressError {
        address: address.to_owned(),
        reason,
    };
    let text = address.trim();
    if text.starts_with("https://") {
        return Err(invalid("remove `https://`; certificates enable TLS"));
    }
    let text = text.strip_prefix("http://").unwrap_or(text);
    let text = text.strip_suffix('/').unwrap_or(text);
    if text.contains(char::is_whitespace) {
        return Err(invalid("it contains a space; separate addresses by commas"));
    }
    if text.parse::<u16>().is_ok() {
        return Err(invalid("the host is missing"));
    }
    let (host, port) = text
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok())
        .ok_or_else(|| invalid("the port is missing or not a number up to 65535"))?;
    match host {
        "" => Err(invalid("the host is missing")),
        host if !host.contains(':') || host.starts_with('[') => Ok(text.to_owned()),
        host if host.parse::<Ipv6Addr>().is_ok() => Ok(format!("[{host}]:{port}")),
        _ => Err(invalid(
            "an IPv6 host needs brackets, for example [::1]:7070",
        )),
    }
}

/// Returns the endpoint of the server at an address in any form that [`host_port`] accepts. It does
/// not connect.
///
/// # Errors
/// Says what is wrong with the address.
pub fn endpoint(address: &str) -> Result<Endpoint, AddressError> {
    let uri = format!("http://{}", host_port(address)?);
    Endpoint::from_shared(uri).map_err(|_| AddressError {
        address: address.to_owned(),
        reason: "the host has characters that are not allowed in a name",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_forms_of_an_address_are_accepted() {
        for (input, expected) in [
            ("n1:7070", "n1:7070"),
            (" n1:7070\r", "n1:7070"),
            ("http://n1:7070", "n1:7070"),
            ("http://n1:7070/", "n1:7070"),
            ("n1:7070/", "n1:7070"),
            ("[::1]:7070", "[::1]:7070"),
            ("::1:7070", "[::1]:7070"),
            ("0.0.0.0:0", "0.0.0.0:0"),
        ] {
            assert_eq!(host_port(input).as_deref(), Ok(expected), "{input:?}");
            assert!(endpoint(input).is_ok(), "{input:?}");
        }
    }

    #[test]
    fn an_invalid_address_is_refused_with_a_reason() {
        for (input, reason) in [
            ("n1", "the port is missing"),
            ("", "the port is missing"),
            ("http://n1", "the port is missing"),
            ("[::1]", "the port is missing"),
            ("n1:70700", "65535"),
            ("7070", "the host is missing"),
            (":7070", "the host is missing"),
            ("2001:db8::1", "brackets"),
            ("https://n1:7070", "TLS"),
            ("n1:7070 n2:7070", "commas"),
        ] {
            let error = host_port(input).unwrap_err();
            assert!(error.reason.contains(reason), "{input:?}: {error}");
        }
        assert!(endpoint("a|b:1").is_err());
    }
}
