//! The command line.

use std::time::Duration;

pub const USAGE: &str = "\
--nodes 10,100,1000     sizes of the clusters
--only NAMES            run only these of fact, join, leave, crash, partition, mass-restart, rolling-upgrade, calm, paused, slow
--losses 0,5,20         run only with these losses of messages, in percent
--seed 1                random seed
--repeats 5             events of a kind in each cluster; the slowest is shown
--watch-seconds 600     virtual time in which false positives are counted";

#[derive(Clone, Debug)]
pub struct Options {
    pub nodes: Vec<u64>,
    only: Option<Vec<String>>,
    losses: Option<Vec<u64>>,
    pub seed: u64,
    pub repeats: u64,
    pub watch: Duration,
}

impl Options {
    pub fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut options = Options {
            nodes: vec![10, 100, 1000],
            only: None,
            losses: None,
            seed: 1,
            repeats: 5,
            watch: Duration::from_secs(600),
        };
        while let Some(name) = arguments.next() {
            let value = arguments.next().ok_or(format!("{name} needs a value"))?;
            match name.as_str() {
                "--nodes" => options.nodes = numbers(&value)?,
                "--only" => options.only = Some(value.split(',').map(str::to_owned).collect()),
                "--losses" => options.losses = Some(numbers(&value)?),
                "--seed" => options.seed = number(&value)?,
                "--repeats" => options.repeats = number(&value)?,
                "--watch-seconds" => options.watch = Duration::from_secs(number(&value)?),
                _ => return Err(format!("{name} is unknown")),
            }
        }
        let least = options.repeats.saturating_add(4);
        match options.nodes.iter().find(|nodes| **nodes < least) {
            Some(few) => Err(format!("--nodes: {few}, but must be at least {least}")),
            None => Ok(options),
        }
    }

    pub fn wants(&self, scenario: &str, loss_percent: u64) -> bool {
        let only = self.only.as_ref();
        let losses = self.losses.as_ref();
        only.is_none_or(|only| only.iter().any(|name| name == scenario))
            && losses.is_none_or(|losses| losses.contains(&loss_percent))
    }
}

fn numbers(list: &str) -> Result<Vec<u64>, String> {
    list.split(',').map(number).collect()
}

fn number(text: &str) -> Result<u64, String> {
    text.parse()
        .map_err(|_| format!("{text:?} is not a whole number"))
}
