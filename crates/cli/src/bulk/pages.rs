//! Reads the records of a cluster page by page for a backup, an export or a restore, and warns of
//! absent nodes and damaged keys.
//!
//! A *gap* is a partition of which too few replicas have answered.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::ring::Token;
use dynamokv_rpc::pb::{AnswerKind, ReadRecordsRequest, ReadRecordsResponse};
use tokio::sync::Mutex;

use super::nodes::Retries;
use super::{Nodes, Pace, Services, key_of};
use crate::error::Result;
use crate::output::note;

/// With a rate limit, a page has as many bytes as the rate allows in this time. Pages are kept
/// small because the requests of clients wait behind one scan.
const PAGE_TIME: Duration = Duration::from_millis(10);
const PAGE_BYTES_MIN: u32 = 16 << 10;
const PAGE_BYTES_MAX: u32 = 1 << 20;

/// The source of the pages of one command.
pub(crate) struct Pages<'a> {
    nodes: &'a Nodes,
    pace: Pace,
    /// The members that the command goes on without.
    absent: Mutex<BTreeSet<String>>,
    /// What the absence of a member means for the command.
    consequence: &'static str,
}

impl<'a> Pages<'a> {
    pub(crate) fn new(nodes: &'a Nodes, pace: Pace) -> Self {
        let absent = Mutex::default();
        Self {
            nodes,
            pace,
            absent,
            consequence: "any write that only this node has is left out",
        }
    }

    /// A restore reads only to find out whether its keyspaces are empty.
    pub(crate) fn for_restore(nodes: &'a Nodes) -> Self {
        Self {
            consequence: "it will get the restored data from the other nodes when it returns",
            ..Self::new(nodes, Pace::new(0.0))
        }
    }

    /// Returns the page at a cursor, whose token is `near` if that is known. A live member that
    /// fails is waited for once. The absent members in the page have names, not ids.
    pub(crate) async fn read(
        &self,
        request: &ReadRecordsRequest,
        cursor: Bytes,
        near: Option<Token>,
    ) -> Result<ReadRecordsResponse> {
        let bytes = self.pace.bytes_in(PAGE_TIME).unwrap_or(PAGE_BYTES_MAX);
        let request = ReadRecordsRequest {
            cursor,
            bytes_max: bytes.clamp(PAGE_BYTES_MIN, PAGE_BYTES_MAX),
            ..request.clone()
        };

        let mut retries = Retries::default();
        let page = loop {
            let read =
                |node: Services, request| async { node.records().read_records(request).await };
            let mut page = self.nodes.call(near, &request, read).await?;
            for answer in &mut page.absent {
                answer.node = self.nodes.topology.names().in_text(&answer.node);
            }

            // A member that fails but is not known to be down may recover, so the page is read
            // again, unless the command has already given up on that member.
            let known = self.absent.lock().await.clone();
            let awaited = page
                .absent
                .iter()
                .find(|answer| answer.kind() != AnswerKind::Down && !known.contains(&answer.node));
            let Some(awaited) = awaited else {
                break page;
            };

            let cause = format!("{} fails ({})", awaited.node, awaited.reason);
            if !retries.pause(self.nodes, &cause).await {
                break page;
            }
        };

        for answer in &page.absent {
            if self.absent.lock().await.insert(answer.node.clone()) {
                let (node, state) = match answer.kind() {
                    AnswerKind::Down => (&answer.node, "is down".to_owned()),
                    _ => (&answer.node, format!("fails ({})", answer.reason)),
                };
                note(&format!("warning: {node} {state}; {}", self.consequence));
            }
        }

        // The lost records that have a value are gaps, which the command sums up at its end.
        for record in page.lost.iter().filter(|lost| lost.values.is_empty()) {
            note(&format!(
                "warning: {} is missing: its only copy is damaged",
                key_of(record)
            ));
        }

        self.pace.pay(page.scanned_bytes).await;
        Ok(page)
    }
}
