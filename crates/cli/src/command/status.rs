//! `dynamokv status`: shows the health of one node or of all. With `--check`, the exit code tells a
//! script whether they are healthy.

use dynamokv_console::diagnosis::ring_of;
use dynamokv_rpc::pb::TopologyRequest;
use dynamokv_rpc::pb::kv_client::KvClient;

use super::printed;
use crate::args::{Check, StatusArgs};
use crate::error::{Error, Result};
use crate::node::{Admin, query_each};
use crate::output::Screen;
use crate::view::Statuses;

pub(super) async fn status(args: &StatusArgs, screen: &Screen) -> Result<()> {
    let nodes = &args.nodes;
    let admin = nodes.connect.admin_named(nodes.target.as_deref()).await?;
    let checks_cluster = args.check.is_some_and(|check| check != Check::Serving);
    let statuses = if nodes.all || (checks_cluster && nodes.target.is_none()) {
        of_cluster(args, &admin).await?
    } else {
        Statuses::one(admin.status().await?)
    };

    // The outcome of the check also counts if the output is closed.
    let shown = printed(screen.show(&statuses));
    match args.check.and_then(|check| statuses.failure(check)) {
        Some(reason) => Err(Error::Failed(format!("the check has failed: {reason}"))
            .with_hint("after a restart or during a membership change, check again shortly")),
        None => shown,
    }
}

async fn of_cluster(args: &StatusArgs, admin: &Admin) -> Result<Statuses> {
    let connect = &args.nodes.connect;
    let members = admin.members().await?;
    let topology = async |_, request| KvClient::new(admin.link.channel()).topology(request).await;
    let (answers, shares, topology) = tokio::join!(
        query_each(connect, &members, async |admin: Admin| admin.status().await),
        admin.ring(None),
        admin.query(TopologyRequest::default(), topology),
    );

    // A node outside of a cluster has no ring, and reports that as its problem.
    let shares = match shares {
        Err(error) if args.check.is_some() && members.iter().any(|it| it.in_ring) => {
            return Err(error);
        }
        shares => shares.unwrap_or_default(),
    };
    let ring = topology.ok().and_then(|answer| ring_of(answer.topology?));
    Ok(Statuses::all(answers, &shares, ring.as_ref()))
}
