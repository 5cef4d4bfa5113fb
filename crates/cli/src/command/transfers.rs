//! `dynamokv transfers`: shows the data that moves between nodes in a membership change, once or
//! until the change is finished. The `--wait` of membership commands uses `follow` too.
//!
//! A *request* is what an operator has asked for, such as a leave. The cluster carries it out in a
//! *change* of the ring, which is *open* while it runs.

use std::collections::BTreeMap;
use std::mem;
use std::slice;
use std::time::{Duration, Instant};

use dynamokv_rpc::pb::resources_client::ResourcesClient;
use dynamokv_rpc::pb::{Member, NodeStatus, ReadResourcesRequest, RingResponse, TransfersRequest};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use super::outcome::Outcome;
use super::printed;
use crate::args::TransfersArgs;
use crate::bulk::QUIET;
use crate::error::Result;
use crate::escape;
use crate::node::{Admin, Client, Connect, query_each};
use crate::output::{Format, Screen, note};
use crate::view::{Transfer, Transfers, names_of};

pub(super) async fn transfers(args: &TransfersArgs, screen: &Screen) -> Result<()> {
    let admin = args.connect.admin().await?;
    if args.watch {
        follow(&args.connect, &admin, screen, no_change_open).await?;
    }
    let members = admin.members().await?;
    printed(screen.show(&query_transfers(&args.connect, &members).await))
}

async fn no_change_open(admin: &Admin) -> Result<Outcome> {
    let ring = admin.ring(None).await?;
    Ok(Outcome::finished_if(
        ring.open.is_none() && ring.pending.is_empty(),
    ))
}

/// Shows progress until the request has ended. `look` asks a node for its outcome. Nodes that do
/// not answer are skipped, because they may be leaving.
pub(super) async fn follow(
    connect: &Connect,
    admin: &Admin,
    screen: &Screen,
    look: impl AsyncFn(&Admin) -> Result<Outcome>,
) -> Result<Outcome> {
    let mut previous = Outcome::Pending;
    let mut has_just_failed = false;
    let mut bars = Bars::new(screen);
    loop {
        let observed = observe(connect, admin, &mut bars, &look).await;
        let has_failed_before = mem::replace(&mut has_just_failed, observed.is_err());

        match observed {
            // A poll takes several calls, and a change can end between them. So two must agree.
            Ok(outcome) if outcome != Outcome::Pending && outcome == previous => {
                return Ok(outcome);
            }
            Ok(outcome) => previous = outcome,
            Err(error) if has_failed_before => return Err(error),
            // A pause of the node may outlast the timeout of one poll.
            Err(_) => {}
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Shows the present progress, and returns what `look` finds.
async fn observe(
    connect: &Connect,
    admin: &Admin,
    bars: &mut Bars,
    look: &impl AsyncFn(&Admin) -> Result<Outcome>,
) -> Result<Outcome> {
    let members = admin.members().await?;
    let mut live = members.clone();
    live.retain(|member| member.live);
    let transfers = query_transfers(connect, &live).await;
    bars.show(&transfers);

    let ring = admin.ring(None).await?;
    // Transfers can outlast their change. While another change is open, they may be part of that
    // one, and are not awaited.
    let has_late_transfers = transfers.running() && ring.open.is_none();
    let outcome = match look(admin).await? {
        Outcome::Finished if has_late_transfers => Outcome::Pending,
        outcome => outcome,
    };

    if outcome == Outcome::Pending {
        bars.tell(&cause(&ring, &members));
    }
    Ok(outcome)
}

/// Says what the cluster waits for: the open change, or else the handovers and requests.
fn cause(ring: &RingResponse, members: &[Member]) -> String {
    let mut causes = Vec::new();
    if let Some(open) = &ring.open {
        causes.push(format!("change {} is at stage {}", open.number, open.stage));
        if !open.blocked_by.is_empty() {
            causes.push(format!("it needs {}", names_of(members, &open.blocked_by)));
        }
    } else {
        for member in members {
            if member.status() == NodeStatus::Leaving && !member.in_ring {
                causes.push(format!("{} has data to hand over", member.name));
            }
        }
        for pending in &ring.pending {
            let name = names_of(members, slice::from_ref(&pending.node));
            causes.push(format!(
                "{name} will {}: {}",
                pending.wish, pending.waits_for
            ));
        }
    }
    if causes.is_empty() {
        causes.push("no change is open yet".to_owned());
    }

    let is_full = |member: &Member| member.problems.iter().any(|kind| kind == "disk-full");
    causes.extend(listed("disk full", members, is_full));
    causes.extend(listed("down", members, |member| !member.live));
    causes.join("; ")
}

/// Names the members that are in a state, if there are any.
fn listed(state: &str, members: &[Member], is_in: impl Fn(&Member) -> bool) -> Option<String> {
    let chosen = members.iter().filter(|member| is_in(member));
    let names: Vec<&str> = chosen.map(|member| member.name.as_str()).collect();
    (!names.is_empty()).then(|| format!("{state}: {}", names.join(", ")))
}

async fn query_transfers(connect: &Connect, members: &[Member]) -> Transfers {
    let query = async |admin: Admin| {
        let call = async |mut client: Client, request| client.transfers(request).await;
        let transfers = admin.query(TransfersRequest {}, call).await?;

        // The rate only explains a wait, so its failure must not hide the transfers.
        let channel = admin.link.channel();
        let call = async |_, request| ResourcesClient::new(channel).read_resources(request).await;
        let resources = admin.query(ReadResourcesRequest::default(), call).await;
        let held_to = resources.ok().and_then(|it| it.background_bytes_per_second);
        Ok((transfers, held_to))
    };
    Transfers::new(members, query_each(connect, members, query).await)
}

/// A progress bar for each node that receives data, and a line on the wait.
struct Bars {
    all: MultiProgress,
    of: BTreeMap<String, ProgressBar>,
    waiting: ProgressBar,
    /// Whether people read the output, but not on a terminal.
    prints_lines: bool,
    /// Since when the present cause has lasted, until it is printed.
    untold_since: Option<Instant>,
}

impl Bars {
    fn new(screen: &Screen) -> Self {
        let all = MultiProgress::with_draw_target(screen.progress_target());
        let waiting = all.add(ProgressBar::new_spinner());
        waiting.set_message("waiting for transfers");
        waiting.enable_steady_tick(POLL / 2);
        Self {
            all,
            of: BTreeMap::new(),
            prints_lines: waiting.is_hidden() && screen.format == Format::Table,
            waiting,
            untold_since: None,
        }
    }

    /// Shows the cause of the wait. Without a terminal, each cause that lasts is printed once.
    fn tell(&mut self, cause: &str) {
        let line = format!("waiting: {cause}");
        let message = escape::line(&line);
        if self.waiting.message() != message {
            self.waiting.set_message(message);
            self.untold_since = Some(Instant::now());
        }

        let lasting = self.untold_since.take_if(|since| since.elapsed() >= QUIET);
        if lasting.is_some() && self.prints_lines {
            note(&line);
        }
    }

    fn show(&mut self, transfers: &Transfers) {
        for node in &transfers.nodes {
            if node.running || self.of.contains_key(&node.node) {
                let all = &self.all;
                let bar = self.of.entry(node.node.clone());
                advance(bar.or_insert_with(|| all.add(bar_of(node))), node);
            }
        }
    }
}

impl Drop for Bars {
    fn drop(&mut self) {
        self.waiting.finish_and_clear();
        // Errors are ignored: the terminal may be gone.
        let _ = self.all.clear();
    }
}

fn bar_of(node: &Transfer) -> ProgressBar {
    let bar = ProgressBar::new(node.partitions.into());
    // The template is a constant; the default style is the fallback.
    if let Ok(style) = ProgressStyle::with_template(TEMPLATE) {
        bar.set_style(style);
    }
    bar.set_prefix(escape::line(&node.name));
    bar
}

fn advance(bar: &ProgressBar, node: &Transfer) {
    bar.set_length(node.partitions.into());
    bar.set_position(node.partitions_complete.into());
    bar.set_message(node.speed());
}

const TEMPLATE: &str = "{prefix:>12} [{bar:40}] {pos}/{len} partitions, {msg}";
pub(super) const POLL: Duration = Duration::from_millis(300);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_names_full_members_beside_those_that_are_down() {
        let member = |name: &str, live, problem: &str| Member {
            name: name.to_owned(),
            live,
            problems: vec![problem.to_owned()],
            ..Member::default()
        };
        let members = [
            member("n1", true, "hints"),
            member("n2", false, ""),
            member("n3", true, "disk-full"),
        ];

        let told = cause(&RingResponse::default(), &members);
        assert!(told.ends_with("; disk full: n3; down: n2"), "{told}");
    }
}
