//! Recognizes two kinds of error replies by their text, for clusters with nodes of 0.1.1. Those
//! send no more than the text, since an error of Redis has no fields.

use dynamokv_redis_core::Reply;

/// Returns whether a script has ended with an error that Redis would not have had.
pub(crate) fn is_our_refusal(reply: &[u8]) -> bool {
    reply.starts_with(b"-CROSSSLOT") || reply.starts_with(b"-ERR Unknown Redis command")
}

/// Returns the limit in bytes that a reply of DynamoKV names, if it refuses a value as too large.
pub fn exceeded_limit(reply: &Reply) -> Option<usize> {
    let Reply::Error(text) = reply else {
        return None;
    };
    let (_, rest) = str::from_utf8(text).ok()?.split_once("the limit is ")?;
    rest.split_once(" bytes")?.0.parse().ok()
}
