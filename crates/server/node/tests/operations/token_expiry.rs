//! An access token is reported towards the end of its lifetime, unless it has a successor.

use std::time::Duration;

use dynamokv::rpc::pb::{CreateTokenRequest, RevokeTokenRequest};

use dynamokv_testkit::{TestNode, config};

const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);

async fn single() -> TestNode {
    let mut config = config("n1");
    config.single = true;
    let node = TestNode::start(config).await;
    assert_eq!(report(&node).await, "");
    node
}

/// Returns the id of a new token.
async fn create(node: &TestNode, name: &str, valid_for: Duration) -> String {
    let request = CreateTokenRequest {
        name: name.to_owned(),
        roles: vec!["read".to_owned()],
        valid_for_s: valid_for.as_secs(),
        ..Default::default()
    };
    let created = node.client().admin().create_token(request).await;
    created.unwrap().into_inner().id
}

/// Returns the details of the problem after the next check, in paused time.
async fn report(node: &TestNode) -> String {
    tokio::time::sleep(Duration::from_secs(2)).await;
    let problems = node.client().status().await.problems;
    let token = problems.iter().find(|problem| problem.kind == "token");
    let details = token.and_then(|problem| problem.what.split(['(', ')']).nth(1));
    details.unwrap_or_default().to_owned()
}

#[tokio::test(start_paused = true)]
async fn a_token_is_reported_until_it_has_a_successor_or_is_revoked() {
    let node = single().await;
    create(&node, "shop", DAY * 90).await;
    let id = create(&node, "backup", DAY * 91).await;
    assert_eq!(report(&node).await, "");

    node.adjust_clock(DAY * 80);
    assert_eq!(
        report(&node).await,
        "2 in all; the first expires within 10 days"
    );
    create(&node, "shop", DAY * 90).await;
    assert_eq!(
        report(&node).await,
        "1 in all; the first expires within 11 days"
    );

    node.adjust_clock(DAY * 91);
    assert_eq!(report(&node).await, "1 in all; the first has expired");
    let revocation = RevokeTokenRequest { id };
    node.client()
        .admin()
        .revoke_token(revocation)
        .await
        .unwrap();
    assert_eq!(report(&node).await, "");
}

#[tokio::test(start_paused = true)]
async fn a_short_lived_token_is_reported_only_in_its_last_third() {
    let node = single().await;
    create(&node, "job", HOUR).await;
    assert_eq!(report(&node).await, "");

    node.adjust_clock(HOUR * 3 / 4);
    assert_eq!(
        report(&node).await,
        "1 in all; the first expires within the hour"
    );
    node.adjust_clock(HOUR);
    assert_eq!(report(&node).await, "");
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_only_a_token_in_its_last_day_counts_as_short_lived() {
    let mut node = single().await;
    create(&node, "job", HOUR).await;
    create(&node, "shop", DAY * 5).await;

    node.stop().await;
    node.restart().await.unwrap();
    assert_eq!(
        report(&node).await,
        "1 in all; the first expires within 5 days"
    );
}
