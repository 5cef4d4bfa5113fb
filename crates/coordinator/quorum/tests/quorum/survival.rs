//! The claims about a lost zone or node, compared with reads and writes that every node
//! coordinates.

use std::collections::BTreeSet;
use std::sync::Arc;

use dynamokv_quorum::ring::{Member, PartitionRing, Zone};
use dynamokv_quorum::survival::{Loss, Quorum, Rule, Survival};
use dynamokv_quorum::zones::ZoneQuorum;
use dynamokv_quorum::{
    Degrade, Found, NodeId, Placement, PutAction, PutOp, QuorumMode, ReadAction, ReadOp, ReadPlan,
    Token, View, WritePlan,
};

use crate::tier::by_tier;

/// The number of nodes in each zone.
const LAYOUTS: [&[usize]; 9] = [
    &[1, 1],
    &[2, 1],
    &[2, 2],
    &[3, 3],
    &[5, 1],
    &[4, 4],
    &[2, 2, 2],
    &[1, 4, 2],
    &[1, 1, 3, 1],
];

fn ring(layout: &[usize], replicas: usize) -> Arc<PartitionRing> {
    let zones = layout
        .iter()
        .enumerate()
        .flat_map(|(zone, nodes)| vec![zone; *nodes]);
    let members = (1..)
        .zip(zones)
        .map(|(id, zone)| Member::new(NodeId(id)).with_zone(zone.to_string()));
    Arc::new(PartitionRing::new(4, replicas, members).unwrap())
}

/// Returns each R and each W in both modes. Reads do not depend on W, nor writes on R.
fn rules(replicas: usize) -> Vec<Rule> {
    let local = Quorum::Named(ZoneQuorum::Local);
    let named = [(local, local), (local, Quorum::Named(ZoneQuorum::EachZone))];
    let numbers =
        (1..=replicas).map(|read| (Quorum::Copies(read), Quorum::Copies(replicas + 1 - read)));

    let mut rules = vec![Rule::Linearizable];
    for (read, write) in numbers.chain(named) {
        for mode in [QuorumMode::Sloppy, QuorumMode::Strict] {
            rules.push(Rule::Quorums { read, write, mode });
        }
    }
    rules
}

/// Returns whether a write is acknowledged if only the nodes that are `up` store it.
fn writes(
    view: &Arc<View>,
    token: Token,
    quorum: Quorum,
    mode: QuorumMode,
    up: &BTreeSet<NodeId>,
) -> bool {
    let (needed, name) = match quorum {
        Quorum::Copies(copies) => (vec![copies], None),
        Quorum::Named(name) => (name.write_quorums(view, token).collect(), Some(name)),
    };
    let Ok(plan) = WritePlan::by_zones(view, token, &needed, mode, name) else {
        return false;
    };

    let stored = |node| up.contains(&node).then_some(()).ok_or_else(String::new);
    let mut put = PutOp::new(plan);
    put.start();
    put.on_local(stored(view.me));
    loop {
        match put.poll_action().unwrap() {
            PutAction::Send { to, .. } => put.on_reply(to, stored(to)),
            PutAction::KeepHint { .. } => {}
            PutAction::Respond(outcome) => return outcome.applied,
        }
    }
}

/// Returns whether a read succeeds if only the live nodes answer, and none has a hint.
fn reads(
    view: &Arc<View>,
    token: Token,
    quorum: Quorum,
    mode: QuorumMode,
    degrade: Degrade,
) -> bool {
    let mut plan = match quorum {
        Quorum::Copies(copies) => ReadPlan::new(view, token, copies, mode),
        Quorum::Named(_) => ReadPlan::local(view, token, mode),
    };
    plan.fallbacks.include_coordinator();

    let mut read: ReadOp<BTreeSet<u64>> = ReadOp::new(plan);
    read.set_degrade(degrade);
    read.start();

    loop {
        match read.poll_action().unwrap() {
            ReadAction::Ask { node, .. } => {
                let found = view.live.contains(&node).then(|| Found::from(None));
                read.on_reply(node, found.ok_or_else(String::new));
            }
            ReadAction::Repair { .. } => {}
            ReadAction::Respond(outcome) => return outcome.reached,
        }
    }
}

fn quorums(ring: &PartitionRing, token: Token, rule: Rule) -> (Quorum, Quorum, QuorumMode) {
    let majority = Quorum::Copies(ring.owners(token).len() / 2 + 1);
    match rule {
        Rule::Quorums { read, write, mode } => (read, write, mode),
        Rule::Linearizable => (majority, majority, QuorumMode::Strict),
    }
}

fn view(ring: &Arc<PartitionRing>, me: NodeId, up: &BTreeSet<NodeId>) -> Arc<View> {
    let mut view = View::fixed(me, ring.clone());
    view.live = Arc::new(up.iter().copied().chain([me]).collect());
    Arc::new(view)
}

/// Tries the requests of a key on each node that is up.
fn requests(ring: &Arc<PartitionRing>, up: &BTreeSet<NodeId>, token: Token, rule: Rule) -> Loss {
    let (read, write, mode) = quorums(ring, token, rule);
    let views = Vec::from_iter(up.iter().map(|me| view(ring, *me, up)));
    let all = |succeeds: &dyn Fn(&Arc<View>) -> bool| !up.is_empty() && views.iter().all(succeeds);
    let all_read = |degrade| all(&|view| reads(view, token, read, mode, degrade));

    let mut loss = Loss::<bool>::default();
    loss.stops_reads = !all_read(Degrade::IfInformed);
    loss.degrades_reads = !loss.stops_reads && !all_read(Degrade::Never);
    loss.stops_writes = !all(&|view| writes(view, token, write, mode, up));
    loss
}

/// Tries the requests of a key without the zone, and with only the zone.
fn observed(
    ring: &Arc<PartitionRing>,
    up: &BTreeSet<NodeId>,
    zone: &Zone,
    token: Token,
    rule: Rule,
) -> Loss {
    let (_, write, mode) = quorums(ring, token, rule);
    let ids = || ring.members().iter().map(|member| member.id);
    let inside: BTreeSet<_> = ids()
        .filter(|id| ring.member(*id).unwrap().zone == *zone)
        .collect();
    let stays_inside =
        |mode| ids().any(|me| writes(&view(ring, me, &inside), token, write, mode, &inside));

    let mut loss = requests(ring, &(up - &inside), token, rule);
    loss.loses_writes = stays_inside(QuorumMode::Strict);
    loss.loses_hinted_writes = !loss.loses_writes && stays_inside(mode);
    loss
}

fn check(layout: &[usize], replicas: usize, down: &[u64]) {
    let ring = ring(layout, replicas);
    let down = BTreeSet::from_iter(down.iter().copied().map(NodeId));
    let up = &BTreeSet::from_iter(ring.members().iter().map(|member| member.id)) - &down;
    let survival = Survival::with_down(ring.as_ref(), &down);
    let total = |of: &dyn Fn(Token) -> Loss| {
        let losses = ring.partition_ids().map(|id| of(ring.range_of(id).first));
        losses.fold(Loss::<u32>::default(), |total, loss| {
            total.zip_with(loss, |sum, has| sum + u32::from(has))
        })
    };

    for rule in rules(replicas) {
        let case = format!("{layout:?}, N = {replicas}, {down:?} down, {rule:?}");
        let now = total(&|token| requests(&ring, &up, token, rule));
        assert_eq!(survival.total_now(rule), now, "{case}");

        for zone in survival.zones() {
            let expected = total(&|token| {
                let loss = observed(&ring, &up, zone, token, rule);
                let claim = survival.loss(zone, ring.partition_of(token), rule);
                assert_eq!(claim, loss, "{case}, zone {zone}");
                loss
            });
            assert_eq!(
                survival.total_loss(zone, rule),
                expected,
                "{case}, zone {zone}"
            );
        }

        for node in survival.live() {
            let rest = &up - &BTreeSet::from([node]);
            let expected = total(&|token| requests(&ring, &rest, token, rule));
            assert_eq!(
                survival.total_without(node, rule),
                expected,
                "{case}, {node}"
            );
        }
    }
}

#[test]
fn each_claim_is_what_the_requests_do() {
    for layout in LAYOUTS {
        for replicas in by_tier(3..=4, 1..=7) {
            for down in by_tier(&[&[][..], &[2]][..], &[&[], &[2], &[1, 2], &[1, 4]]) {
                check(layout, replicas, down);
            }
        }
    }
}

#[test]
fn admin_commands_need_most_members_or_the_half_with_the_lowest_id() {
    let needed = |layout: &[usize]| {
        let ring = ring(layout, 3);
        let survival = Survival::of(ring.as_ref());
        Vec::from_iter(
            survival
                .zones()
                .map(|zone| survival.stops_admin_commands(zone)),
        )
    };

    assert_eq!(needed(&[3, 3]), [true, false]);
    assert_eq!(needed(&[2, 3]), [false, true]);
    assert_eq!(needed(&[2, 1, 1]), [true, false, false]);
    assert_eq!(needed(&[1, 2, 1]), [false; 3]);
}
