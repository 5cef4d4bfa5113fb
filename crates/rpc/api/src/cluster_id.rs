//! The header by which a client names the cluster for which its request is meant, and the check of
//! it. An address alone does not tell, since a node of another cluster may have taken it over.

use crate::{ErrorKind, Failure, Reason};

/// HTTP header and gRPC metadata key of the id of a cluster.
pub const CLUSTER_HEADER: &str = "dynamokv-cluster";

/// HTTP header in which the refusal of a request for another cluster names the cluster that the
/// server's own has replaced, if there is one.
pub const PREDECESSOR_HEADER: &str = "dynamokv-predecessor";

/// HTTP header in which a request for `/readyz` lists addresses, separated by commas. The response
/// has those at which members of the cluster serve HTTP.
pub const MEMBERS_HEADER: &str = "dynamokv-members";

/// Returns whether two texts of the form `host:port` are known to name the same port.
pub fn is_same_address(one: &str, other: &str) -> bool {
    let plain = |address: &str| match address.to_ascii_lowercase().rsplit_once(':') {
        Some(("localhost", port)) => format!("127.0.0.1:{port}"),
        _ => address.to_ascii_lowercase(),
    };
    plain(one) == plain(other)
}

/// Returns an id as the header has it.
pub fn format(id: u64) -> String {
    format!("{id:016x}")
}

/// Checks the header of a request against the `own` cluster. A server that knows no cluster serves
/// no keys anyway.
///
/// # Errors
/// [`Reason::WrongCluster`], or the header is malformed.
pub fn check(header: Option<&[u8]>, own: impl FnOnce() -> Option<u64>) -> Result<(), Failure> {
    let Some(header) = header else {
        return Ok(());
    };
    let named = parse(header).ok_or_else(|| {
        Failure::malformed(format!("{CLUSTER_HEADER}: must be 16 hexadecimal digits"))
    })?;

    match own() {
        Some(own) if own != named => {
            let message = format!(
                "the server at this address belongs to another cluster ({own:016x}, not \
                 {named:016x}), and has applied nothing; use another address. If that cluster \
                 replaces yours, restore your backup into it, or restart the client"
            );
            Err(Failure::new(
                ErrorKind::NotApplied,
                Reason::WrongCluster,
                message,
            ))
        }
        _ => Ok(()),
    }
}

/// Reads an id as the header has it.
pub fn parse(header: &[u8]) -> Option<u64> {
    let digits: &[u8; 16] = header.try_into().ok()?;
    digits.iter().try_fold(0, |id: u64, digit| {
        Some(id << 4 | u64::from(char::from(*digit).to_digit(16)?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_for_another_cluster_or_with_a_malformed_id_is_refused() {
        for (header, own, reason) in [
            (None, Some(0xab), None),
            (Some("00000000000000ab"), Some(0xab), None),
            (Some("00000000000000AB"), Some(0xab), None),
            (Some("00000000000000ab"), None, None),
            (
                Some("f0000000000000ab"),
                Some(0xab),
                Some(Reason::WrongCluster),
            ),
            (Some("ab"), Some(0xab), Some(Reason::Malformed)),
            (
                Some("+0000000000000ab"),
                Some(0xab),
                Some(Reason::Malformed),
            ),
            (Some(""), None, Some(Reason::Malformed)),
        ] {
            let checked = check(header.map(str::as_bytes), || own);
            assert_eq!(checked.err().map(|it| it.reason), reason, "{header:?}");
        }
    }
}
