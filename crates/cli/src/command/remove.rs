//! `dynamokv remove`: removes a dead node, or all nodes of a lost zone. Neither can be taken back.
//! The preview, the confirmation and the wait are those of `change`.

use std::collections::BTreeSet;

use dynamokv_api::command;
use dynamokv_rpc::operator;
use dynamokv_rpc::pb::{Member, PreviewChangeRequest, RemoveRequest, RemoveZoneRequest};

use super::change::{CHECK_RING, Plan, finish};
use super::free_space::SpaceCheck;
use super::outcome::{self, Outcome};
use super::printed;
use crate::args::RemoveArgs;
use crate::error::{Error, Result};
use crate::node::{Admin, Client, find_dead};
use crate::output::{Format, Screen, note};
use crate::view::Ordered;

pub(super) async fn remove(args: &RemoveArgs, screen: &Screen) -> Result<()> {
    let admin = args.connect.admin_in_ring().await?;
    let members = admin.members().await?;

    match args.lost_zone.as_deref().zip(args.replicas) {
        Some((zone, replicas)) => {
            let mut request = RemoveZoneRequest::default();
            request.zone = zone.to_owned();
            request.replicas = replicas;
            request.without_majority = args.without_majority;
            remove_zone(args, &admin, &members, request, screen).await
        }
        None => remove_node(args, &admin, &members, screen).await,
    }
}

async fn remove_node(
    args: &RemoveArgs,
    admin: &Admin,
    members: &[Member],
    screen: &Screen,
) -> Result<()> {
    let target = args.target.as_deref().unwrap_or_default();
    let is_zone = members.iter().any(|member| member.zone == target);
    let subject = match find_dead(members, target) {
        Err(error @ Error::NotFound(_)) if is_zone => {
            let flags = command!("--lost-zone {} --replicas N", target);
            return Err(error.with_hint(format!("to remove that zone, use `{flags}`")));
        }
        found => found?.clone(),
    };
    if subject.live {
        let name = &subject.name;
        let verb = if subject.in_ring { "leave" } else { "cancel" };
        let gentle = command!("dynamokv {} {}", verb, name);
        note(&format!(
            "warning: {name} still counts as live; if it runs, use `{gentle}`, so that it \
             transfers its data first"
        ));
    }

    let node = subject.node.clone();
    let request = PreviewChangeRequest {
        removing: vec![node.clone()],
        ..PreviewChangeRequest::default()
    };
    let plan = Plan {
        order: "removal",
        free_space: SpaceCheck::warning(&args.connect),
        admin,
        members,
        subject,
    };
    if plan.subject.in_ring {
        warn_of_others_down(&plan).await;
    }
    let Some(ordered) = confirm(&plan, request, args, screen).await? else {
        return Ok(());
    };

    let call = async |mut client: Client, request| client.remove(request).await;
    let request = RemoveRequest {
        node,
        without_majority: args.without_majority,
    };
    admin
        .change_until_confirmed(request, call, CHECK_RING)
        .await?;

    let look = async |admin: &Admin| outcome::of_removal(admin, &plan.subject.node).await;
    let observer = args.confirm.wait.then_some(admin);
    finish(ordered, &args.connect, observer, screen, look).await
}

async fn remove_zone(
    args: &RemoveArgs,
    admin: &Admin,
    members: &[Member],
    request: RemoveZoneRequest,
    screen: &Screen,
) -> Result<()> {
    let nodes = nodes_of_zone(admin, request.clone()).await?;
    let preview = PreviewChangeRequest {
        removing: nodes.clone(),
        replicas: Some(request.replicas),
        ..PreviewChangeRequest::default()
    };
    let plan = Plan {
        order: Ordered::REMOVE_ZONE,
        free_space: SpaceCheck::for_good(&args.connect, args.ignore_space),
        admin,
        members,
        subject: Member {
            node: nodes.join(","),
            name: request.zone.clone(),
            ..Member::default()
        },
    };
    let Some(ordered) = confirm(&plan, preview, args, screen).await? else {
        return Ok(());
    };

    let call = |_, request| operator::remove_zone(admin.link.channel(), request);
    admin
        .change_until_confirmed(request, call, CHECK_RING)
        .await?;

    let look = async |admin: &Admin| {
        for node in &nodes {
            if outcome::of_removal(admin, node).await? == Outcome::Pending {
                return Ok(Outcome::Pending);
            }
        }
        Ok(Outcome::Finished)
    };
    let observer = args.confirm.wait.then_some(admin);
    finish(ordered, &args.connect, observer, screen, look).await
}

/// Returns the ids of the nodes that a request removes, or why it is refused.
async fn nodes_of_zone(admin: &Admin, mut request: RemoveZoneRequest) -> Result<Vec<String>> {
    request.dry_run = true;
    let call = |_, request| operator::remove_zone(admin.link.channel(), request);
    let answer = admin.call(request, call).await;
    let answer = answer.map_err(|status| Error::of_status(&admin.address, &status));
    Ok(answer?.nodes)
}

/// As [`Plan::confirm`]. With `--without-majority`, the preview is shown even with `--yes`, so that
/// the operator learns of a loss before the removal.
async fn confirm(
    plan: &Plan<'_>,
    request: PreviewChangeRequest,
    args: &RemoveArgs,
    screen: &Screen,
) -> Result<Option<Ordered>> {
    let mut ordered = plan.confirm(request, &args.confirm, screen).await?;
    if let Some(ordered) = ordered.as_mut().filter(|ordered| !ordered.shown)
        && args.without_majority
        && screen.format == Format::Table
    {
        printed(screen.show(&ordered.preview))?;
        ordered.shown = true;
    }
    Ok(ordered)
}

/// Shows what removing all members that are down would cost. The preview of a single removal still
/// counts on the copies of the others, and on their disks.
async fn warn_of_others_down(plan: &Plan<'_>) {
    let subject = &plan.subject;
    let (names, mut removing): (Vec<&str>, Vec<String>) = plan
        .members
        .iter()
        .filter(|member| member.in_ring && !member.live && member.node != subject.node)
        .map(|member| (member.name.as_str(), member.node.clone()))
        .unzip();
    if names.is_empty() {
        return;
    }
    let names = names.join(", ");
    note(&format!("warning: other members are down: {names}"));

    removing.push(subject.node.clone());
    let request = PreviewChangeRequest {
        removing,
        ..PreviewChangeRequest::default()
    };

    // This is only advice, so its failure must not prevent the removal.
    if let Ok(preview) = plan.admin.preview(request).await {
        let shortages = plan
            .free_space
            .shortages(plan.members, &preview.nodes)
            .await;
        let shortages = shortages.iter().flatten().map(ToString::to_string);
        for warning in preview.warnings.iter().cloned().chain(shortages) {
            note(&format!("warning: if they are removed too, {warning}"));
        }
    }

    // A live node outside the ring waits to replace one of the zone.
    let live = plan.members.iter().filter(|member| member.live);
    let live_zones: BTreeSet<&str> = live.map(|member| member.zone.as_str()).collect();
    if !live_zones.contains(subject.zone.as_str()) {
        let zone = &subject.zone;
        let at_once = command!("dynamokv remove --lost-zone {} --replicas N", zone);
        note(&format!(
            "warning: all of the zone {zone} is down. Removing its nodes one by one keeps the \
             number of replicas, and cannot be cancelled if the other disks fill; `{at_once}` \
             does both at once"
        ));
    }
}
