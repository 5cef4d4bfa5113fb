//! Shows what the loss of each zone would cost. It is a part of the output of `dynamokv ring`, and
//! of the preview of a membership change.
//!
//! A *rule* is a combination of quorums that keyspaces use, such as `R=2 W=2` or `linearizable`.

use std::fmt::Write as _;

use dynamokv_rpc::pb::{self, Paragraph, SurvivalResponse};
use serde::Serialize;

use crate::escape;

/// The effects of the loss of each zone. It is empty if there is one zone and all nodes are up.
#[derive(Debug, Serialize)]
pub(super) struct Survival {
    zone_losses: Vec<ZoneLoss>,
    #[serde(skip)]
    summary: Vec<Paragraph>,
}

#[derive(Debug, Serialize)]
struct ZoneLoss {
    zone: String,
    stops_admin_commands: bool,
    rules: Vec<RuleLoss>,
}

/// See [`pb::RuleLoss`].
#[derive(Debug, Serialize)]
struct RuleLoss {
    rule: String,
    keyspaces: Vec<String>,
    keyspace_count: u32,
    stops_reads: u32,
    degrades_reads: u32,
    stops_writes: u32,
    loses_writes: u32,
    loses_hinted_writes: u32,
}

impl Survival {
    pub(super) fn new(response: SurvivalResponse) -> Self {
        let zone = |zone: pb::ZoneLoss| ZoneLoss {
            zone: zone.zone,
            stops_admin_commands: zone.stops_admin_commands,
            rules: zone.rules.into_iter().map(RuleLoss::from).collect(),
        };

        Self {
            zone_losses: response.zones.into_iter().map(zone).collect(),
            summary: response.summary,
        }
    }

    /// Returns the paragraphs, each after an empty line, and with `lead` before its heading.
    pub(super) fn text(&self, lead: &str) -> String {
        let mut text = String::new();
        for paragraph in &self.summary {
            let _ = writeln!(text, "\n{lead}{}:", escape::line(&paragraph.heading));
            for line in &paragraph.lines {
                let _ = writeln!(text, "  {}", escape::line(line));
            }
        }
        text
    }
}

impl From<pb::RuleLoss> for RuleLoss {
    fn from(loss: pb::RuleLoss) -> Self {
        Self {
            rule: loss.rule,
            keyspaces: loss.keyspaces,
            keyspace_count: loss.keyspace_count,
            stops_reads: loss.stops_reads,
            degrades_reads: loss.degrades_reads,
            stops_writes: loss.stops_writes,
            loses_writes: loss.loses_writes,
            loses_hinted_writes: loss.loses_hinted_writes,
        }
    }
}

/// Returns a shortened response for the examples of the manual.
#[cfg(test)]
pub(super) fn example() -> SurvivalResponse {
    let mut rule = pb::RuleLoss::default();
    rule.rule = "linearizable".to_owned();
    rule.keyspaces = vec!["locks".to_owned()];
    rule.keyspace_count = 1;
    rule.stops_reads = 256;
    rule.stops_writes = 256;
    rule.loses_writes = 256;

    let mut zone = pb::ZoneLoss::default();
    zone.zone = "west".to_owned();
    zone.stops_admin_commands = true;
    zone.rules = vec![rule];

    let mut paragraph = Paragraph::default();
    paragraph.heading = "if zone west is lost".to_owned();
    paragraph.lines = vec![
        "linearizable keys: reads and writes stop; the latest writes can be lost".to_owned(),
        "admin commands: stop without west".to_owned(),
    ];

    let mut response = SurvivalResponse::default();
    response.zones = vec![zone];
    response.summary = vec![paragraph];
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_cannot_begin_a_line() {
        let mut response = example();
        response.summary[0].heading += "\nforged";
        response.summary[0].lines[0] += "\nforged";
        assert!(!Survival::new(response).text("").contains("\nforged"));
    }
}
