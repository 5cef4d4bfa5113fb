//! `dynamokv cancel`: withdraws membership requests that are not committed yet.

use dynamokv_rpc::operator::{self, cancel_call};
use dynamokv_rpc::pb::CancelResponse;
use dynamokv_rpc::pb::cancel_request::Scope;

use super::change::{CHECK_RING, await_end, observer};
use super::{outcome, printed};
use crate::args::CancelArgs;
use crate::error::{Error, Result};
use crate::node::{Admin, find};
use crate::output::{Format, Screen, ask};
use crate::view::Cancelled;

pub(super) async fn cancel(args: &CancelArgs, screen: &Screen) -> Result<()> {
    let admin = args.connect.admin().await?;
    let members = admin.members().await?;
    let scope = match &args.target {
        Some(target) => Scope::Node(find(&members, target).map_err(maybe_gone)?.node.clone()),
        None if args.replicas => Scope::Replicas(true),
        None => Scope::All(true),
    };

    // A node that is joining may stop as a result, so a member takes the command.
    let connected = admin.own_member(&members).await?;
    let admin = match connected.in_ring {
        true => admin,
        false => observer(&args.connect, &members, &connected).await?,
    };

    let preview = Cancelled::new(preview(&admin, scope.clone()).await?, &members);
    if args.confirm.dry_run {
        return printed(screen.show(&preview));
    }
    if !args.confirm.yes {
        let effects = preview.effects(screen.error_ink);
        ask(&format!("{effects}take this back?"), screen).await?;
    }

    let response = withdraw(&admin, scope).await?;
    let mut cancelled = Cancelled::new(response.clone(), &members);
    cancelled.ordered = true;

    if args.confirm.wait {
        if screen.format == Format::Table {
            printed(screen.show(&cancelled))?;
            cancelled.shown = true;
        }

        let look = async |admin: &Admin| outcome::of_cancel(&args.connect, admin, &response).await;
        await_end("cancel", &args.connect, &admin, screen, look).await?;
        cancelled.finished = true;
    }
    printed(screen.show(&cancelled))
}

/// Rewords the error for an unknown node, which may have left: the cluster then forgets its name.
fn maybe_gone(error: Error) -> Error {
    match error {
        Error::NotFound(unknown) => Error::Refused(format!(
            "nothing to cancel: {unknown}; if it has left, it is too late"
        ))
        .with_hint("`dynamokv members` lists the nodes, and `dynamokv events` those that left"),
        other => other,
    }
}

async fn preview(admin: &Admin, scope: Scope) -> Result<CancelResponse> {
    let method = |_, request| operator::cancel(admin.link.channel(), request);
    let answer = admin.call(cancel_call(scope, true), method).await;
    answer.map_err(|status| Error::of_status(&admin.address, &status))
}

async fn withdraw(admin: &Admin, scope: Scope) -> Result<CancelResponse> {
    let (wait_ms, extended) = admin.for_admin_command();
    let mut call = cancel_call(scope, false);
    call.wait_ms = wait_ms;

    let method = |_, request| operator::cancel(admin.link.channel(), request);
    extended.change(call, method, CHECK_RING).await
}
