//! The output of `dynamokv cancel`: the membership requests that are withdrawn, or would be. The
//! *open* change is the change of the ring that is in progress.

use std::fmt::Write as _;

use dynamokv_console::cancel_warnings;
use dynamokv_rpc::pb::{CancelResponse, Member};
use serde::Serialize;

use crate::escape;
use crate::output::{Ink, Tone, View};

/// Membership requests that were withdrawn, or would be.
#[derive(Debug, Serialize)]
pub(crate) struct Cancelled {
    withdrawn: Vec<Withdrawn>,
    /// The number of the open change, if it is aborted.
    aborted: Option<u64>,
    /// Why the open change is not aborted.
    going_on: Option<String>,
    warnings: Vec<String>,
    /// Whether the command was sent; `false` after a dry run.
    pub(crate) ordered: bool,
    /// Whether the running nodes have taken the change back; only known with `--wait`.
    pub(crate) finished: bool,
    /// Whether the effects were already shown, before the wait.
    #[serde(skip)]
    pub(crate) shown: bool,
}

#[derive(Debug, Serialize)]
struct Withdrawn {
    node: Option<String>,
    what: String,
}

impl Cancelled {
    pub(crate) fn new(response: CancelResponse, members: &[Member]) -> Self {
        let warnings = cancel_warnings(members, &response);
        let withdrawn = response.withdrawn.into_iter().map(|request| Withdrawn {
            node: request.node,
            what: request.what,
        });

        Self {
            withdrawn: withdrawn.collect(),
            aborted: response.aborted,
            going_on: response.going_on,
            warnings,
            ordered: false,
            finished: false,
            shown: false,
        }
    }

    /// Returns a line for each effect.
    pub(crate) fn effects(&self, ink: Ink) -> String {
        let is = if self.ordered { "is" } else { "would be" };
        let mut text = String::new();

        for request in &self.withdrawn {
            let _ = writeln!(text, "{} {is} withdrawn", escape::line(&request.what));
        }
        if let Some(number) = self.aborted {
            let _ = writeln!(text, "change {number} {is} aborted");
        }
        for reason in self.going_on.iter().chain(&self.warnings) {
            let warning = ink.paint(Tone::Warn, &format!("warning: {reason}"));
            let _ = writeln!(text, "{warning}");
        }
        text
    }
}

impl View for Cancelled {
    fn human(&self, ink: Ink) -> String {
        let state = match (self.ordered, self.finished) {
            (false, _) => "cancel: dry run, nothing was changed".to_owned(),
            (true, false) => "cancel: accepted; `dynamokv ring` shows the result".to_owned(),
            (true, true) => ink.paint(Tone::Good, "cancel: finished"),
        };
        let effects = if self.shown {
            String::new()
        } else {
            self.effects(ink)
        };
        format!("{effects}{state}\n")
    }
}
