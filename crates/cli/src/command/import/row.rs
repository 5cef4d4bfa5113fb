//! A row of an imported file: the record that it becomes, and its text, which is kept in case the
//! row is rejected.

use bytes::Bytes;
use dynamokv_rpc::pb;

pub(super) struct Row {
    pub(super) line: u64,
    pub(super) text: Bytes,
    /// The text of the row that has the expiry of its key; empty if there is none. The rows of a key
    /// share it.
    pub(super) expiry_text: Bytes,
    /// The record, or why the row is rejected.
    pub(super) record: Result<pb::Record, String>,
    /// When the whole key of an element expires, if the file says so; 0 means never.
    pub(super) key_expires_ms: Option<u64>,
}
