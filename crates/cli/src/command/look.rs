//! Commands that show the cluster without changing it.

use dynamokv_rpc::pb::{ExchangesRequest, HintsRequest, KeyLocator, Member, ReadLocalRequest};

use super::printed;
use crate::args::{LocateArgs, MembersArgs, NodeOrAll};
use crate::error::{Error, Result};
use crate::node::{Admin, Client, Connect, query_each};
use crate::output::Screen;
use crate::view::{Copies, Exchanges, Hints, Located, Members, Ring, Workers};

pub(super) async fn members(args: &MembersArgs, screen: &Screen) -> Result<()> {
    let admin = args.connect.admin().await?;
    let members = admin.members().await?;
    printed(screen.show(&Members::new(&admin.address, members, args.left)))
}

pub(super) async fn ring(connect: &Connect, screen: &Screen) -> Result<()> {
    let admin = connect.admin().await?;
    let ring = admin.ring(None).await?;
    let members = admin.members().await?;
    let survival = admin.survival(None).await?;
    printed(screen.show(&Ring::new(ring, survival, members)))
}

pub(super) async fn locate(args: &LocateArgs, screen: &Screen) -> Result<()> {
    let keyspace = args.keyspace.name.clone();
    let key = bytes::Bytes::from(args.key.clone());
    let admin = args.connect.admin().await?;
    let locator = KeyLocator {
        keyspace: keyspace.clone(),
        key: key.clone(),
    };
    let location = admin.ring(Some(locator)).await?.location;
    let missing = || Error::Failed(format!("{}: the response has no location", admin.address));
    let location = location.ok_or_else(missing)?;
    let members = admin.members().await?;
    let copies = Copies::of(&location, &members, args.all);
    let request = ReadLocalRequest {
        keyspace: keyspace.clone(),
        key: key.clone(),
    };
    let query = async |admin: Admin| {
        let call = async |mut client: Client, request| client.read_local(request).await;
        admin.query(request.clone(), call).await
    };
    let answers = query_each(&args.connect, &copies.holders(&members), query).await;
    let located = Located::new(&keyspace, &key, &location, &members, copies, answers);
    printed(screen.show(&located))
}

pub(super) async fn hints(args: &NodeOrAll, screen: &Screen) -> Result<()> {
    let query = async |admin: Admin| {
        let call = async |mut client: Client, request| client.hints(request).await;
        admin.query(HintsRequest {}, call).await
    };
    let (members, answers) = one_or_each(args, query).await?;
    printed(screen.show(&Hints::new(&members, answers)))
}

pub(super) async fn exchanges(args: &NodeOrAll, screen: &Screen) -> Result<()> {
    let query = async |admin: Admin| {
        let call = async |mut client: Client, request| client.exchanges(request).await;
        admin.query(ExchangesRequest {}, call).await
    };
    let (members, answers) = one_or_each(args, query).await?;
    printed(screen.show(&Exchanges::new(&members, answers)))
}

pub(super) async fn workers(args: &NodeOrAll, screen: &Screen) -> Result<()> {
    let (_, answers) = one_or_each(args, async |admin: Admin| admin.workers().await).await?;
    printed(screen.show(&Workers::new(answers)))
}

/// Returns all members, and the answers of one node or of each.
async fn one_or_each<A>(
    args: &NodeOrAll,
    query: impl AsyncFn(Admin) -> Result<A>,
) -> Result<(Vec<Member>, Vec<(Member, Result<A, String>)>)> {
    let admin = args.connect.admin_named(args.target.as_deref()).await?;
    let members = admin.members().await?;
    if args.all {
        let answers = query_each(&args.connect, &members, query).await;
        return Ok((members, answers));
    }
    let me = admin.own_member(&members).await?;
    let answer = query(admin).await?;
    Ok((members, vec![(me, Ok(answer))]))
}
