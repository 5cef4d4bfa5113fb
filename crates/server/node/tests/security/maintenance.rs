//! The role that runs the cluster without reaching its data.

use dynamokv::rpc::operator::cancel_call;
use dynamokv::rpc::pb::cancel_request::Scope;
use dynamokv::rpc::pb::control_call::Operation;
use dynamokv::rpc::pb::control_client::ControlClient;
use dynamokv::rpc::pb::keyspaces_client::KeyspacesClient;
use dynamokv::rpc::pb::{
    ControlCall, CountKeyspacesRequest, CreateTokenRequest, ReadLocalRequest, RevokeTokenRequest,
    SetPlaceRequest, TokensRequest,
};
use tonic::Code;

use super::support::setting_changes;
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn maintain_runs_the_cluster_and_reaches_no_data() {
    let certificates = Certificates::new();
    let node = single(certificates.issue("n1 node"), |_| {}).await;
    let mut operator = raw(&certificates.client("operator operate"), node.address()).admin();
    let client = raw(&certificates.client("duty maintain"), node.address());
    let mut admin = client.admin();
    let token = CreateTokenRequest {
        name: "shop".to_owned(),
        roles: vec!["write".to_owned()],
        valid_for_s: 3_600,
        ..Default::default()
    };
    let created = operator.create_token(token.clone()).await.unwrap();

    let harmless = ("feature-delay-s", Some("60"));
    admin
        .change_settings(setting_changes(&[harmless]))
        .await
        .unwrap();
    admin.tokens(TokensRequest::default()).await.unwrap();
    let id = created.into_inner().id;
    admin.revoke_token(RevokeTokenRequest { id }).await.unwrap();
    let place = SetPlaceRequest {
        weight: Some(200),
        ..SetPlaceRequest::default()
    };
    admin.set_place(place).await.unwrap();
    let denial = admin.change_settings(setting_changes(&[("certificate/a1", Some("denied"))]));
    let code = denial.await.err().map(|status| status.code());
    assert_ne!(code, Some(Code::PermissionDenied));

    let local = ReadLocalRequest {
        key: "cart".into(),
        ..ReadLocalRequest::default()
    };
    let mut refused = vec![
        client.get("cart").await.unwrap_err(),
        client.put("cart", "tea", b"").await.unwrap_err(),
        admin.read_local(local).await.unwrap_err(),
        admin.create_token(token).await.unwrap_err(),
    ];
    for change in [
        ("keyspace/carts", Some("drop")),
        ("keyspace/carts", Some("clear")),
        ("keyspace/carts", Some("discard")),
        ("certificate/a1", None),
    ] {
        let answer = admin
            .change_settings(setting_changes(&[harmless, change]))
            .await;
        refused.push(answer.unwrap_err());
    }
    for status in refused {
        assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cursor_of_a_count_names_no_key() {
    /// More values of 1 MB than one part of a count has.
    const KEYS: u64 = 40;

    let certificates = Certificates::new();
    let node = single(certificates.issue("n1 node"), |_| {}).await;
    let shop = raw(&certificates.client("shop write"), node.address());
    let value = "v".repeat(1_000_000);
    for number in 0..KEYS {
        shop.put(&format!("secret-{number}"), &value, b"")
            .await
            .unwrap();
    }

    let count = async |identity, cursor| {
        let channel = certificates
            .client(identity)
            .channel(&endpoint(node.address()).unwrap());
        let request = CountKeyspacesRequest { cursor };
        let part = KeyspacesClient::new(channel).count_keyspaces(request).await;
        part.map(tonic::Response::into_inner)
    };
    let first = count("duty maintain", "".into()).await.unwrap();
    assert!(!String::from_utf8_lossy(&first.next).contains("secret"));
    let last = count("duty maintain", first.next).await.unwrap();
    assert!(last.next.is_empty());
    assert_eq!(first.keyspaces[0].keys + last.keyspaces[0].keys, KEYS);

    // By cursors with keys of its choice, a caller could search for a name.
    let plain = count("admin maintain read", "".into()).await.unwrap().next;
    let refused = count("duty maintain", plain).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_report_on_zones_needs_no_role_in_control() {
    let certificates = Certificates::new();
    let node = single(certificates.issue("n1 node"), |_| {}).await;
    let run = async |identity, operation| {
        let channel = certificates
            .client(identity)
            .channel(&endpoint(node.address()).unwrap());
        let mut call = ControlCall::default();
        call.operation = operation;
        let reply = ControlClient::new(channel).run(call).await;
        reply.map_or_else(|status| status.code(), |_| Code::Ok)
    };

    let survival = Some(Operation::Survival(Default::default()));
    assert_eq!(run("shop write", survival).await, Code::Ok);

    for operation in [
        cancel_call(Scope::All(true), false).operation,
        Some(Operation::FindStranded(Default::default())),
        None,
    ] {
        assert_eq!(
            run("shop write", operation.clone()).await,
            Code::PermissionDenied
        );
        assert_ne!(
            run("duty maintain", operation).await,
            Code::PermissionDenied
        );
    }
}
