//! Commands that show the cluster without changing it: `dynamokv members`, `ring`, `locate`,
//! `hints`, `exchanges` and `workers`.

use dynamokv::objects::crdt::sort_key;
use dynamokv_client::CrdtKind;
use dynamokv_rpc::pb::{
    ExchangesRequest, HintsRequest, KeyLocator, Member, ReadCopyRequest, ReadLocalRequest,
};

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
    let holders = copies.holders(&members);

    let request = ReadLocalRequest {
        keyspace: keyspace.clone(),
        key: key.clone(),
    };
    let value_of = async |admin: Admin| {
        let call = async |mut client: Client, request| client.read_local(request).await;
        admin.query(request.clone(), call).await
    };

    let (kind, name) = element(args);
    let element = ReadCopyRequest {
        keyspace: keyspace.clone(),
        key: key.clone(),
        sort: sort_key(kind, name),
    };
    let element_of = async |admin: Admin| admin.read_copy(element.clone()).await;

    // Both at once, so that a silent node is awaited only once.
    let (values, elements) = tokio::join!(
        query_each(&args.connect, &holders, value_of),
        query_each(&args.connect, &holders, element_of),
    );

    // Without `--member` or `--field`, the key may be a plain value or a counter. The counter is
    // shown only if no node has a value.
    let has_value = any_answer(&values, |copy| !copy.values.is_empty());
    let has_element = any_answer(&elements, |copy| !copy.values.is_empty());
    let located = if kind != CrdtKind::Counter || (has_element && !has_value) {
        Located::new(&keyspace, &key, &location, &members, copies, elements).of_crdt(kind)
    } else {
        Located::new(&keyspace, &key, &location, &members, copies, values)
    };
    printed(screen.show(&located))
}

/// Returns the type and the name of the element that the flags name, or else of the key's counter.
fn element(args: &LocateArgs) -> (CrdtKind, &[u8]) {
    match (&args.member, &args.field) {
        (Some(member), _) => (CrdtKind::Set, member.as_bytes()),
        (None, Some(field)) => (CrdtKind::Map, field.as_bytes()),
        (None, None) => (CrdtKind::Counter, b"".as_slice()),
    }
}

fn any_answer<A>(answers: &[(Member, Result<A, String>)], holds: impl Fn(&A) -> bool) -> bool {
    answers
        .iter()
        .any(|(_, answer)| answer.as_ref().is_ok_and(&holds))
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
