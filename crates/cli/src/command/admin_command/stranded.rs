//! Asks for confirmation before a change of settings that would *strand* data: the data would
//! remain stored, but requests for it would be refused.

use dynamokv_rpc::pb::control_call::Operation;
use dynamokv_rpc::pb::control_client::ControlClient;
use dynamokv_rpc::pb::control_reply::Outcome;
use dynamokv_rpc::pb::{ControlCall, FindStrandedRequest, FindStrandedResponse, SettingChange};
use tonic::Code;

use crate::error::{Error, Result};
use crate::node::Admin;
use crate::output::{Screen, ask, note};

/// Warns of the data that the changes would strand. Fails if there is any, unless the user agrees.
pub(crate) async fn confirm(
    admin: &Admin,
    changes: &[SettingChange],
    has_agreed: bool,
    screen: &Screen,
) -> Result<()> {
    let found = find(admin, changes).await?;
    if found.incomplete {
        note(
            "warning: only part of the cluster was searched for data that this change makes \
             unusable; the search needs a replica of each key, and ends after half of --wait-ms",
        );
    }
    for warning in &found.warnings {
        note(&format!("warning: {warning}"));
    }

    if has_agreed || found.warnings.is_empty() {
        return Ok(());
    }
    let answer = ask("change the settings anyway?", screen).await;
    answer.map_err(|error| error.with_hint("to change the settings anyway, add --yes"))
}

/// Asks the node to search the cluster for data that the changes would strand.
async fn find(admin: &Admin, changes: &[SettingChange]) -> Result<FindStrandedResponse> {
    let (wait_ms, extended) = admin.for_admin_command();
    let mut request = FindStrandedRequest::default();
    request.changes = changes.to_vec();
    let mut call = ControlCall::default();
    call.wait_ms = wait_ms.div_ceil(2);
    call.operation = Some(Operation::FindStranded(request));

    let run = async |_, call| ControlClient::new(admin.link.channel()).run(call).await;
    match extended.call(call, run).await.map(|reply| reply.outcome) {
        Ok(Some(Outcome::FindStranded(found))) => Ok(found),
        Ok(_) => Ok(FindStrandedResponse::default()),
        Err(status) => match status.code() {
            // The change itself is then refused too, and that refusal gets into the audit log.
            Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated => {
                Ok(FindStrandedResponse::default())
            }
            _ => Err(Error::of_status(&admin.address, &status)),
        },
    }
}
