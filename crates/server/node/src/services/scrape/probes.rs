//! Connects the node to the HTTP endpoints for operators' tools: readiness, the probe by which a
//! rolling restart may go on to the next node, warnings and metrics.

use std::fmt;

use dynamokv_http::{AdminTarget, Page};

use super::Scrape;
use crate::local::problems::Problem;
use crate::services::{health, http_addresses};

impl AdminTarget for Scrape {
    async fn ready(&self) -> Result<(), String> {
        let reasons = health::not_ready(&self.service.health);
        if !reasons.is_empty() {
            let reasons: Vec<String> = reasons.iter().map(Problem::sentence).collect();
            Err(reasons.join("\n"))
        } else if self.health.is_ready() {
            Ok(())
        } else {
            Err("starting or stopping".to_owned())
        }
    }

    async fn next_may_go(&self) -> Result<(), String> {
        self.ready().await?;
        health::rollout::next_may_go(&self.service.health, self.service.core.config.audience())
    }

    fn member_addresses(&self) -> Vec<String> {
        http_addresses::of_members(&self.service.core)
    }

    fn warnings(&self) -> Vec<String> {
        let problems = self.service.core.problems.all();
        problems.iter().map(Problem::sentence).collect()
    }

    fn metrics(&self, page: &mut Page<'_>) -> fmt::Result {
        self.write(page)
    }
}
