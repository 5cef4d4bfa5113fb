//! The audit log: one `tracing` event for each refused request and each admin command, with the
//! identity and the address of the caller.

use std::borrow::Cow;

use crate::Caller;

/// Records a refused request as one event with the target `dynamokv::audit`. `identity` is the
/// caller, if it is not the one of the connection's certificate. Long texts are shortened.
pub fn audit(
    caller: &Caller,
    identity: Option<&str>,
    request: Option<&str>,
    method: &str,
    outcome: &str,
) {
    audit_command(caller, identity, request, method, None, outcome);
}

/// Like [`audit`], for an admin command: `change` is what the command is about, and what is to
/// become of it.
pub fn audit_command(
    caller: &Caller,
    identity: Option<&str>,
    request: Option<&str>,
    method: &str,
    change: Option<(&str, &str)>,
    outcome: &str,
) {
    let address = caller.address().map(|address| address.to_string());
    let identity = identity.or_else(|| Some(caller.certificate()?.name()));
    let subject = change.map(|(subject, _)| shortened(subject, NAME_BYTES_MAX));
    let change = change.map(|(_, change)| shortened(change, TEXT_BYTES_MAX));
    tracing::info!(
        target: "dynamokv::audit",
        identity = identity.unwrap_or("-"),
        serial = caller.presented().map(|of| of.info.serial.as_str()),
        address = address.as_deref().unwrap_or("-"),
        request = request.unwrap_or("-"),
        method = &*shortened(method, NAME_BYTES_MAX),
        subject = subject.as_deref(),
        change = change.as_deref(),
        outcome = &*shortened(outcome, TEXT_BYTES_MAX),
        "request",
    );
}

/// Cuts a text to a limit. Even callers without an identity choose these texts, and must not be
/// able to fill the log.
fn shortened(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        return Cow::Borrowed(text);
    }
    let start = (0..=bytes_max).rev().find_map(|end| text.get(..end));
    let start = start.unwrap_or_default();
    Cow::Owned(format!("{start}... ({} bytes)", text.len()))
}

const NAME_BYTES_MAX: usize = 200;
/// Room for the roles of any token.
const TEXT_BYTES_MAX: usize = 1_100;
