//! Carries out the admin commands of the gRPC service `Control`: cancelling requests for membership
//! changes, removing a lost zone, and two reports. `stranded` finds the data that new settings
//! would make unusable, and `survival` tells what the loss of a zone or node would cost.

use std::time::Duration;

use dynamokv_coordinator::Membership;
use dynamokv_rpc::pb;
use dynamokv_rpc::pb::control_call::Operation;
use dynamokv_rpc::pb::control_reply::Outcome;

use super::admin_fields::node_id;
use super::admin_settings::wait;
use super::{preview, removal, stranded, survival};
use crate::local::admin_error::AdminError;
use crate::local::words::counted;
use crate::membership::cancel::{self, Request, Scope};
use crate::requests::data_path::DataPath;

pub(super) async fn run(
    core: &DataPath,
    call: pb::ControlCall,
) -> Result<pb::ControlReply, AdminError> {
    let within = wait(call.wait_ms);
    let outcome = match call.operation {
        Some(Operation::Cancel(request)) => Outcome::Cancel(cancel(core, request, within).await?),
        Some(Operation::FindStranded(request)) => {
            Outcome::FindStranded(stranded::find(core, request, within).await?)
        }
        Some(Operation::Survival(request)) => Outcome::Survival(survival(core, &request)?),
        Some(Operation::RemoveZone(request)) => {
            Outcome::RemoveZone(removal::remove_zone(core, request).await?)
        }
        _ => return Err(unset("operation")),
    };

    let mut reply = pb::ControlReply::default();
    reply.outcome = Some(outcome);
    Ok(reply)
}

/// Reports on the current ring, or on the one after the change that the request names.
fn survival(
    core: &DataPath,
    request: &pb::SurvivalRequest,
) -> Result<pb::SurvivalResponse, AdminError> {
    Ok(match &request.after {
        Some(change) => survival::report(core, &preview::ring_after(core, change)?),
        None => survival::report(core, core.cluster.view().current.as_ref()),
    })
}

async fn cancel(
    core: &DataPath,
    request: pb::CancelRequest,
    within: Duration,
) -> Result<pb::CancelResponse, AdminError> {
    let scope = match request.scope {
        Some(pb::cancel_request::Scope::All(true)) => Scope::All,
        Some(pb::cancel_request::Scope::Node(node)) => Scope::Node(node_id("node", &node)?),
        Some(pb::cancel_request::Scope::Replicas(true)) => Scope::Replicas,
        _ => return Err(unset("scope")),
    };

    let cancellation = if request.dry_run {
        cancel::preview(core, &core.metadata, scope)?
    } else {
        cancel::cancel(core, &core.metadata, scope, within).await?
    };

    let requests = cancellation.withdrawn.iter();
    let mut response = pb::CancelResponse::default();
    response.withdrawn = requests.map(|request| describe(core, request)).collect();
    response.aborted = cancellation.aborted;
    response.going_on = cancellation.going_on;
    Ok(response)
}

fn describe(core: &DataPath, request: &Request) -> pb::WithdrawnRequest {
    let mut described = pb::WithdrawnRequest::default();
    match request {
        Request::Node(node, wish) => {
            let what = format!("the request of {node} to {wish}");
            described.node = Some(node.to_string());
            described.what = core.cluster.with_names(&what);
        }
        Request::Replicas(count) => {
            let replicas = counted(*count, "replica", "replicas");
            described.what = format!("the request for {replicas} of each key");
        }
    }
    described
}

fn unset(field: &str) -> AdminError {
    AdminError::InvalidArgument(format!("{field}: is unset, or of a later release"))
}
