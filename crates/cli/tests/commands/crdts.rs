//! Counters, sets and maps on the command line, in files and in backups.

use dynamokv_gateway::Gateway;

use crate::backups::{export, fails, location, run};
use crate::program::{Dynamokv, exit, single};
use crate::support::{TestNode, eventually, gateway_config};

async fn start() -> (TestNode, Dynamokv) {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    eventually("CRDTs are on", async || {
        fails(&shell, "counter get k").await.0 == 0
    })
    .await;
    (node, shell)
}

/// Runs commands, and compares what each prints.
async fn expect(shell: &Dynamokv, steps: &[(&str, &str)]) {
    for (line, expected) in steps {
        let printed = shell.text(&Vec::from_iter(line.split(' '))).await;
        assert_eq!(printed.trim_end(), *expected, "{line}");
    }
}

async fn import(shell: &Dynamokv, options: &[&str], file: &str) -> String {
    let args = [&["import"], options].concat();
    let output = shell.run_with_input(&args, file.as_bytes()).await;
    assert_eq!(exit(&output), 0, "{output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_types_are_used_through_a_gateway() {
    let (node, _) = start().await;
    let config = gateway_config([node.address()]);
    let gateway = Gateway::start(config).await.unwrap();
    eventually("the gateway is connected", async || gateway.is_connected()).await;
    let shell = Dynamokv::through(gateway.grpc_address());

    let steps = [
        ("counter add likes", "1"),
        ("counter add likes -3", "-2"),
        (
            "set add tags b a -1 base64:/w== --encoded --ttl 1h",
            "written, 4 new",
        ),
        ("set remove tags b c", "1 removed"),
        ("set contains tags a", "yes"),
        ("set members tags", "-1\na\nbase64:/w=="),
        ("set members tags --from a --limit 1", "a"),
        ("map add cart milk -2", "-2"),
        ("map set cart note ring", "written, 1 new"),
        ("map get cart note --raw", "ring"),
        ("map fields cart", "milk  -2\nnote  ring"),
        ("map size cart", "2"),
        ("map expire cart --ttl 5h", "expires in 5 hours"),
        ("map ttl cart", "expires in 5 hours"),
        ("map persist cart", "never expires"),
        ("keys --types --prefix c", "map      cart"),
        ("counter add visits", "1"),
        ("delete visits --all", "1 removed"),
    ];
    expect(&shell, &steps).await;
    assert_eq!(
        run(&shell, "map get cart milk").await["field"]["number"],
        -2
    );
    assert!(run(&shell, "set members tags").await["members"][0]["expires_ms"].is_u64());

    for (line, code, words) in [
        ("set contains tags b", 3, "has no member"),
        ("map get cart tea", 3, "has no field"),
        ("map add cart note", 6, "dynamokv map set"),
        ("set add likes a", 6, "is a counter"),
        ("get likes", 6, "dynamokv counter get"),
        ("delete tags", 6, "dynamokv set delete"),
        ("delete tags", 6, "delete KEY --all"),
        ("delete tags --all --to b", 2, "--to"),
        ("touch cart --ttl 1h", 2, "dynamokv map expire"),
        ("counter ttl visits", 3, "no counter"),
        ("put likes plain", 6, "dynamokv counter get"),
        ("range cart", 0, "dynamokv map fields"),
        ("delete cart --items", 0, "dynamokv map delete"),
    ] {
        let failure = fails(&shell, line).await;
        assert!(
            failure.0 == code && failure.1.contains(words),
            "{line}: {failure:?}"
        );
    }
    expect(
        &shell,
        &[("map delete cart", "2 removed"), ("map size cart", "0")],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_sets_counters_and_an_export_returns_its_rows() {
    const ROWS: &str = r#"{"key":"cart","type":"map","field":"milk","number":2}
{"key":"cart","type":"map","field":"tea","number":1,"value":"7","expires_ms":null}
{"key":"likes","type":"counter","number":-42}
{"key":"likes","values":[{"value":"plain","expires_ms":null}]}
{"key":"tags","type":"set","member":"","expires_ms":null}
{"key":"tags","type":"set","member_base64":"/w==","expires_ms":null}
"#;
    let (_node, shell) = start().await;
    shell.create(&["copy"]).await;

    let check = async |keyspace| {
        let file = export(&shell, keyspace).await;
        let mut lines = Vec::from_iter(file.lines());
        lines.sort_unstable();
        assert_eq!(lines, Vec::from_iter(ROWS.lines()));
    };

    run(&shell, "counter add likes 5").await;
    for _ in 0..2 {
        import(&shell, &[], ROWS).await;
        check("default").await;
    }

    let csv = shell.text(&["export", "--format", "csv"]).await;
    import(&shell, &["-k", "copy"], &csv).await;
    check("copy").await;
    expect(
        &shell,
        &[
            ("counter add likes", "-41"),
            ("map add -k copy cart milk", "3"),
        ],
    )
    .await;

    let twice = "key,type,field,number\ncart,map,milk,1\ncart,map,milk,2\n";
    let preview = import(&shell, &["--dry-run"], twice).await;
    assert!(
        preview.contains("duplicate map field \"milk\""),
        "{preview}"
    );
    assert!(!preview.contains("base64"), "{preview}");
}

#[tokio::test(flavor = "multi_thread")]
async fn advice_for_a_key_names_its_keyspace() {
    let (_node, shell) = start().await;
    shell.create(&["app"]).await;
    run(&shell, "counter add -k app n").await;

    for line in ["get -k app n", "put -k app n 1", "delete -k app n"] {
        let (_, said) = fails(&shell, line).await;
        assert_eq!(
            said.matches(" KEY").count(),
            said.matches("-k app KEY").count(),
            "{said}"
        );
        assert!(said.contains("counter delete -k app KEY"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_that_was_deleted_and_added_to_is_restored_in_each_mode() {
    let (_directory, location) = location();
    let (_node, shell) = start().await;
    shell.create(&["app"]).await;

    let restored = async |shell: &Dynamokv, mode: &str| {
        run(
            shell,
            format!("backup restore --from {location} --yes {mode}").trim_end(),
        )
        .await;
        run(shell, "counter get -k app n").await["number"].clone()
    };
    let add = "counter add -k app n 10";
    let delete = "counter delete -k app n";

    let steps = [
        (add, "10"),
        (delete, "1 removed"),
        ("counter add -k app n 2", "2"),
    ];
    expect(&shell, &steps).await;
    run(&shell, &format!("backup create --to {location} --verify")).await;

    let (_other, empty) = start().await;
    assert_eq!(restored(&empty, "").await, 2);
    run(&empty, add).await;
    assert_eq!(restored(&empty, "--merge").await, 12);

    run(&shell, delete).await;
    run(&shell, add).await;
    assert_eq!(restored(&shell, "--merge").await, 10);
    for _ in 0..2 {
        assert_eq!(restored(&shell, "--overwrite").await, 2);
    }
    run(&shell, add).await;
    assert_eq!(restored(&shell, "--merge").await, 12);

    // The node has forgotten its totals, which the backup brings back.
    run(&shell, "keyspace clear app --yes").await;
    run(&shell, add).await;
    assert_eq!(restored(&shell, "--merge").await, 12);
}

#[tokio::test(flavor = "multi_thread")]
async fn locate_shows_the_copies_of_a_counter_and_of_an_element() {
    let (_node, shell) = start().await;
    for line in [
        "counter add visits 2",
        "set add tags red",
        "map set cart milk 2",
    ] {
        run(&shell, line).await;
    }

    for (line, kind) in [
        ("locate visits", "counter"),
        ("locate tags --member red", "set"),
        ("locate cart --field milk", "map"),
    ] {
        let located = run(&shell, line).await;
        assert_eq!(located["crdt"], kind, "{located}");
        assert_eq!(located["copies"][0]["copy"]["siblings"], 1, "{located}");
    }

    let text = shell.text(&["locate", "tags"]).await;
    assert!(
        text.contains("--member") && !text.contains("equal copies"),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_string_of_redis_is_shown_and_named_as_a_string() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    node.client().await_setting("format-9", Some("on")).await;
    let row = r#"{"key":"greeting","type":"counter","value":"hello"}"#;
    import(&shell, &[], row).await;

    let steps = [("get greeting", "hello"), ("get greeting --raw", "hello")];
    expect(&shell, &steps).await;
    let read = run(&shell, "get greeting").await;
    assert_eq!(read["values"][0]["value"]["text"], "hello");

    for (line, code) in [
        ("counter get greeting", 6),
        ("counter add greeting", 6),
        ("set add greeting a", 6),
        ("delete greeting", 6),
    ] {
        let (exit, said) = fails(&shell, line).await;
        assert!(exit == code && said.contains("string"), "{line}: {said}");
        assert!(!said.contains("is a counter"), "{line}: {said}");
    }
}
