//! Commands that change the cluster: preview, confirm, apply, and follow if requested.

use std::fmt::Display;
use std::io::Write;

use dynamokv::StopSignal;
use dynamokv_rpc::pb::{
    LeaveRequest, Member, NodeStatus, PlannedNode, PreviewChangeRequest, RemoveRequest,
    SetPlaceRequest,
};
use tokio::io::AsyncBufReadExt;

use super::{order, printed, transfers};
use crate::args::{
    ConfirmArgs, LeaveArgs, RemoveArgs, SetPlaceArgs, SetReplicasArgs, SettingsArgs,
};
use crate::error::{Error, Result};
use crate::escape;
use crate::node::{Admin, Client, Connect, find_dead};
use crate::output::{Format, Screen, View, note};
use crate::view::{ClusterSettings, Ordered, Preview};

pub(super) async fn leave(args: &LeaveArgs, screen: &Screen) -> Result<()> {
    let admin = args.connect.admin_to_change(args.target.as_deref()).await?;
    let members = admin.members().await?;
    let me = admin.own_member(&members).await?;
    let request = PreviewChangeRequest {
        leaving: vec![me.node.clone()],
        ..PreviewChangeRequest::default()
    };
    let plan = Plan {
        order: "leave",
        admin: &admin,
        members: &members,
        subject: me,
    };
    let Some(ordered) = plan.confirm(request, &args.confirm, screen).await? else {
        return Ok(());
    };
    // The node stops once it has left, so another one is followed.
    let observer = match args.confirm.wait {
        true => Some(observer(&args.connect, &members, &plan.subject).await?),
        false => None,
    };
    let call = async |mut client: Client, request| client.leave(request).await;
    admin.change(LeaveRequest {}, call, CHECK_RING).await?;
    let gone = async |observer: &Admin| has_left(observer, &plan.subject).await;
    finish(ordered, &args.connect, observer.as_ref(), screen, gone).await
}

pub(super) async fn remove(args: &RemoveArgs, screen: &Screen) -> Result<()> {
    let admin = args.connect.admin().await?;
    let members = admin.members().await?;
    let subject = find_dead(&members, &args.target)?.clone();
    if subject.live {
        let name = &subject.name;
        note(&format!(
            "warning: {name} is live; use `dynamokv leave {name}`, so that it transfers its data first"
        ));
    }

    if screen.format == Format::Table {
        warn_of_others_down(&admin, &members, &subject).await;
    }

    let node = subject.node.clone();
    let request = PreviewChangeRequest {
        removing: vec![node.clone()],
        ..PreviewChangeRequest::default()
    };
    let plan = Plan {
        order: "removal",
        admin: &admin,
        members: &members,
        subject,
    };
    let Some(mut ordered) = plan.confirm(request, &args.confirm, screen).await? else {
        return Ok(());
    };

    // The loss is told before the removal, also with `--yes`.
    if args.without_majority && !ordered.shown && screen.format == Format::Table {
        printed(screen.show(&ordered.preview))?;
        ordered.shown = true;
    }

    let call = async |mut client: Client, request| client.remove(request).await;
    let request = RemoveRequest {
        node,
        without_majority: args.without_majority,
    };
    admin.change(request, call, CHECK_RING).await?;

    let gone = async |admin: &Admin| is_gone(admin, &plan.subject).await;
    let observer = args.confirm.wait.then_some(&admin);
    finish(ordered, &args.connect, observer, screen, gone).await
}

/// Shows what removing all members that are down would cost. The preview of a single removal still
/// counts on the copies of the others.
async fn warn_of_others_down(admin: &Admin, members: &[Member], subject: &Member) {
    let (names, mut removing): (Vec<&str>, Vec<String>) = members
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
    let call = async |mut client: Client, request| client.preview_change(request).await;

    // This is only advice, so its failure must not prevent the removal.
    if let Ok(preview) = admin.query(request, call).await {
        for warning in preview.warnings {
            note(&format!("warning: if they are removed too, {warning}"));
        }
    }
}

pub(super) async fn set_place(args: &SetPlaceArgs, screen: &Screen) -> Result<()> {
    let admin = args.connect.admin_to_change(args.target.as_deref()).await?;
    let members = admin.members().await?;
    let subject = admin.own_member(&members).await?;

    let altered = PlannedNode {
        node: subject.node.clone(),
        weight: args.weight,
        zone: args.zone.clone(),
        replaces: String::new(),
    };
    let request = PreviewChangeRequest {
        altered: vec![altered],
        ..PreviewChangeRequest::default()
    };
    let plan = Plan {
        order: "new place",
        admin: &admin,
        members: &members,
        subject,
    };
    let Some(ordered) = plan.confirm(request, &args.confirm, screen).await? else {
        return Ok(());
    };

    let request = SetPlaceRequest {
        weight: args.weight,
        zone: args.zone.clone(),
    };
    let call = async |mut client: Client, request| client.set_place(request).await;
    admin.change(request, call, CHECK_RING).await?;

    let observer = args.confirm.wait.then_some(&admin);
    // The request of another node may wait for ever, if that node is down.
    let is_placed = async |admin: &Admin| {
        let ring = admin.ring(None).await?;
        let waits = ring
            .pending
            .iter()
            .any(|wish| wish.node == plan.subject.node);
        Ok(ring.open.is_none() && !waits)
    };
    finish(ordered, &args.connect, observer, screen, is_placed).await
}

pub(super) async fn set_replicas(args: &SetReplicasArgs, screen: &Screen) -> Result<()> {
    let admin = args.connect.admin().await?;
    let members = admin.members().await?;
    let subject = admin.own_member(&members).await?;
    let request = PreviewChangeRequest {
        replicas: Some(args.replicas),
        ..PreviewChangeRequest::default()
    };
    let plan = Plan {
        order: "set-replicas",
        admin: &admin,
        members: &members,
        subject,
    };
    let Some(mut ordered) = plan.confirm(request, &args.confirm, screen).await? else {
        return Ok(());
    };
    let members = admin.ring(None).await?.shares.len();
    ordered.postponed = members < args.replicas as usize;
    let replicas = Some(args.replicas.to_string());
    order::change_setting(&admin, "replicas".to_owned(), replicas, CHECK_RING).await?;
    let keeps = async |admin: &Admin| {
        let ring = admin.ring(None).await?;
        Ok(ring.open.is_none() && ring.replicas == args.replicas)
    };
    let waits = args.confirm.wait && !ordered.postponed;
    let observer = waits.then_some(&admin);
    finish(ordered, &args.connect, observer, screen, keeps).await
}

/// Follows the change through `observer`, if there is one, and shows the result.
async fn finish(
    mut ordered: Ordered,
    connect: &Connect,
    observer: Option<&Admin>,
    screen: &Screen,
    is_done: impl AsyncFn(&Admin) -> Result<bool>,
) -> Result<()> {
    if let Some(observer) = observer {
        let mut stop = StopSignal::new().map_err(following_failed)?;
        tokio::select! {
            followed = transfers::follow(connect, observer, screen, is_done) => {
                followed.map_err(following_failed)?;
            }
            Ok(()) = stop.received() => {
                let subject = ordered.subject();
                let message = format!("{subject}: the wait was interrupted, but the change continues");
                return Err(Error::Unknown(message).with_hint(FOLLOW));
            }
        }
        ordered.finished = true;
    }
    printed(screen.show(&ordered))
}

/// Shows the cluster settings; applies changes first.
pub(super) async fn settings(args: &SettingsArgs, screen: &Screen) -> Result<()> {
    let admin = args.connect.admin().await?;
    // Fetch the members first: their failure must not look like a failure of the change.
    let members = admin.members().await?;
    let answer = if args.changes.is_empty() {
        admin.settings(true).await?
    } else {
        let hint = "see the current values with `dynamokv settings`; it is safe to retry";
        order::change_settings(&admin, args.changes.clone(), false, hint).await?
    };
    printed(screen.show(&ClusterSettings::new(answer, &members)))
}

/// How to find out whether a change without a response was applied.
const CHECK_RING: &str = "check with `dynamokv ring` and `dynamokv members` whether it was \
    applied; it is safe to retry";
const FOLLOW: &str = "follow its progress with `dynamokv transfers --watch` and `dynamokv ring`";

/// The change was accepted before this error.
fn following_failed(error: impl Display) -> Error {
    Error::Unknown(format!(
        "the change was accepted, but following it failed: {error}"
    ))
    .with_hint(FOLLOW)
}

/// A change before it is applied.
pub(super) struct Plan<'a> {
    pub(super) order: &'static str,
    pub(super) admin: &'a Admin,
    pub(super) members: &'a [Member],
    pub(super) subject: Member,
}

impl Plan<'_> {
    /// Shows what the change would move, and asks for confirmation. Returns `None` after a dry run.
    pub(super) async fn confirm(
        &self,
        request: PreviewChangeRequest,
        confirm: &ConfirmArgs,
        screen: &Screen,
    ) -> Result<Option<Ordered>> {
        let replicas = request.replicas;
        let call = async |mut client: Client, request| client.preview_change(request).await;
        let preview = self.admin.query(request, call).await?;

        let mut ordered = Ordered {
            order: self.order,
            node: self.subject.node.clone(),
            name: self.subject.name.clone(),
            replicas,
            preview: Preview::new(preview, self.members),
            ordered: false,
            finished: false,
            postponed: false,
            shown: false,
        };

        if confirm.dry_run {
            printed(screen.show(&ordered))?;
            return Ok(None);
        }
        if !confirm.yes {
            let shown = ordered.preview.human(screen.error_ink);
            let question = format!("{shown}{}: continue?", ordered.subject());
            ask(&question, screen).await?;
            ordered.shown = true;
        }

        ordered.ordered = true;
        Ok(Some(ordered))
    }
}

/// Asks on the terminal for a confirmation.
///
/// # Errors
/// [`Error::Unconfirmed`] if the answer is not yes, or there is no terminal.
pub(super) async fn ask(question: &str, screen: &Screen) -> Result<()> {
    if screen.format == Format::Json || !screen.interactive {
        return Err(Error::Unconfirmed);
    }
    let question = escape::page(question, screen.error_ink.colours);
    write!(std::io::stderr(), "{question} [y/N] ").map_err(Error::io("standard error"))?;
    let mut line = String::new();
    let mut input = tokio::io::BufReader::new(tokio::io::stdin());
    let read = input.read_line(&mut line).await;
    read.map_err(Error::io("standard input"))?;
    match line.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(Error::Unconfirmed),
    }
}

/// Returns a live member that remains when `going` has left.
async fn observer(connect: &Connect, members: &[Member], going: &Member) -> Result<Admin> {
    let staying = members
        .iter()
        .filter(|member| member.node != going.node && member.live && member.in_ring);
    let addresses = staying.map(|member| member.address.clone()).collect();

    connect.admin_among(addresses).await.map_err(|_| {
        Error::NotDone("no other member answers, so the change cannot be followed".to_owned())
    })
}

/// Returns whether a node has left the ring, and has handed over what only it may have had.
async fn has_left(admin: &Admin, subject: &Member) -> Result<bool> {
    let members = admin.members().await?;
    let remains =
        |member: &Member| member.node == subject.node && member.status() != NodeStatus::Left;
    Ok(!members.iter().any(remains) && is_gone(admin, subject).await?)
}

async fn is_gone(admin: &Admin, subject: &Member) -> Result<bool> {
    let ring = admin.ring(None).await?;
    let owns = ring.shares.iter().any(|share| share.node == subject.node);
    Ok(!owns && ring.open.is_none())
}
