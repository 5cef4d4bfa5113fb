//! Commands that change the members, the number of replicas or the settings of the cluster.
//!
//! A membership command shows a preview, asks for confirmation, and sends its request. With
//! `--wait`, it then polls one member, the *observer*, until the change has finished.
//!
//! The *place* of a node is its weight and its zone.

use std::fmt::Display;

use dynamokv::StopSignal;
use dynamokv_rpc::pb::{
    LeaveRequest, Member, NodeStatus, PlannedNode, PreviewChangeRequest, SetPlaceRequest,
};

use super::free_space::SpaceCheck;
use super::outcome::{self, Leave, Outcome};
use super::{admin_command, printed, transfers};
use crate::args::{ConfirmArgs, LeaveArgs, SetPlaceArgs, SetReplicasArgs, SettingsArgs};
use crate::error::{Error, Result};
use crate::node::{Admin, Client, Connect};
use crate::output::{Screen, View, ask, note};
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
        free_space: SpaceCheck::refusing(&args.connect, &args.free_space),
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
    let has_certificate = admin.status().await?.certificate.is_some();
    let call = async |mut client: Client, request| client.leave(request).await;
    admin.change(LeaveRequest {}, call, CHECK_RING).await?;

    if has_certificate {
        screen.remark(&format!(
            "the certificate of {} stays valid: once the node has exited, delete its key, and \
             revoke it with `dynamokv certs deny`",
            plan.subject.name
        ));
    }

    let leave = Leave::new(&plan.subject.node, &admin);
    let look = async |observer: &Admin| leave.outcome(observer).await;
    finish(ordered, &args.connect, observer.as_ref(), screen, look).await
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
        order: Ordered::SET_PLACE,
        free_space: SpaceCheck::refusing(&args.connect, &args.free_space),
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
    admin.change(request.clone(), call, CHECK_RING).await?;

    let observer = args.confirm.wait.then_some(&admin);
    let look = async |admin: &Admin| outcome::of_place(admin, &request).await;
    finish(ordered, &args.connect, observer, screen, look).await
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
        free_space: SpaceCheck::refusing(&args.connect, &args.free_space),
        admin: &admin,
        members: &members,
        subject,
    };
    let Some(mut ordered) = plan.confirm(request, &args.confirm, screen).await? else {
        return Ok(());
    };

    // Nodes that are joining count, so that `--wait` waits for a site that was just started.
    let members = admin.members().await?;
    let counted = members
        .iter()
        .filter(|member| member.in_ring || member.live && member.status() == NodeStatus::Joining);
    ordered.postponed = counted.count() < args.replicas as usize;

    let replicas = Some(args.replicas.to_string());
    admin_command::change_setting(&admin, "replicas".to_owned(), replicas, CHECK_RING).await?;
    let look = async |admin: &Admin| outcome::of_replicas(admin, args.replicas).await;
    if args.confirm.wait && ordered.postponed {
        note("warning: --wait has no effect, because the change needs more members");
    }
    let waits = args.confirm.wait && !ordered.postponed;
    let observer = waits.then_some(&admin);
    finish(ordered, &args.connect, observer, screen, look).await
}

/// Follows the change through `observer`, if there is one, and shows the result. `look` asks the
/// observer whether the request has finished.
pub(super) async fn finish(
    mut ordered: Ordered,
    connect: &Connect,
    observer: Option<&Admin>,
    screen: &Screen,
    look: impl AsyncFn(&Admin) -> Result<Outcome>,
) -> Result<()> {
    if let Some(observer) = observer {
        await_end(&ordered.subject(), connect, observer, screen, look).await?;
        ordered.finished = true;
    }
    printed(screen.show(&ordered))
}

/// Follows a request until it has finished. Fails if it is cancelled, or on a signal.
pub(super) async fn await_end(
    subject: &str,
    connect: &Connect,
    observer: &Admin,
    screen: &Screen,
    look: impl AsyncFn(&Admin) -> Result<Outcome>,
) -> Result<()> {
    let mut stop = StopSignal::new().map_err(following_failed)?;
    let outcome = tokio::select! {
        followed = transfers::follow(connect, observer, screen, look) => {
            followed.map_err(following_failed)?
        }
        Ok(()) = stop.received() => {
            let message = format!("{subject}: the wait was interrupted, but the change continues");
            return Err(Error::Unknown(message).with_hint(FOLLOW));
        }
    };

    if outcome == Outcome::Cancelled {
        let message = format!("{subject}: cancelled by another admin command");
        return Err(Error::Refused(message).with_hint("`dynamokv events` shows that command"));
    }
    Ok(())
}

/// Shows the cluster settings; applies changes first.
pub(super) async fn settings(args: &SettingsArgs, screen: &Screen) -> Result<()> {
    let admin = args.connect.admin().await?;
    // Fetch the members first: their failure must not look like a failure of the change.
    let members = admin.members().await?;
    let answer = if args.changes.is_empty() {
        admin.settings(true).await?
    } else {
        admin_command::stranded::confirm(&admin, &args.changes, args.yes, screen).await?;
        let hint = "see the current values with `dynamokv settings`; it is safe to retry";
        admin_command::change_settings(&admin, args.changes.clone(), false, hint).await?
    };
    printed(screen.show(&ClusterSettings::new(answer, &members)))
}

/// How to find out whether a change without a response was applied.
pub(super) const CHECK_RING: &str = "check with `dynamokv ring` and `dynamokv members` whether it was \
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
    /// The name of the admin command, as the output shows it.
    pub(super) order: &'static str,
    pub(super) admin: &'a Admin,
    pub(super) members: &'a [Member],
    /// The node that the change concerns, or else the one that is connected.
    pub(super) subject: Member,
    pub(super) free_space: SpaceCheck<'a>,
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
        let mut preview = self.admin.preview(request.clone()).await?;
        // The forecast takes all remaining members to be up, and would mislead after a disaster.
        let down = self.members.iter().filter(|it| it.in_ring && !it.live);
        let survival = if !request.removing.is_empty() && down.count() > 1 {
            Default::default()
        } else {
            self.admin.survival(Some(request)).await?
        };
        let shortages = self
            .free_space
            .shortages(self.members, &preview.nodes)
            .await?;
        preview
            .warnings
            .extend(shortages.iter().map(ToString::to_string));

        let mut ordered = Ordered {
            order: self.order,
            node: self.subject.node.clone(),
            name: self.subject.name.clone(),
            replicas,
            preview: Preview::new(preview, survival, self.members),
            ordered: false,
            finished: false,
            postponed: false,
            shown: false,
        };

        if confirm.dry_run {
            printed(screen.show(&ordered))?;
            return Ok(None);
        }
        self.free_space.admit(&shortages)?;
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

/// Returns a live member that remains when `going` has left.
pub(super) async fn observer(
    connect: &Connect,
    members: &[Member],
    going: &Member,
) -> Result<Admin> {
    let staying = members
        .iter()
        .filter(|member| member.node != going.node && member.live && member.in_ring);
    let addresses = staying.map(|member| member.address.clone()).collect();

    connect.admin_among(addresses).await.map_err(|_| {
        Error::NotDone("no other member answers, so the change cannot be followed".to_owned())
    })
}
