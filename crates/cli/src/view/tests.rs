//! Compares every output with its sample in tests/output, and the list of commands with the manual.
//! `UPDATE_DOCS=1 cargo test -p dynamokv-cli docs` updates the pages.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use dynamokv::gossip::Stage;
use dynamokv_loadgen::{
    Action, ActionResult, Contexts, CpuUse, Distribution, FailureCount, FailureKind, Pace, Plan,
    Results, RunResult, ValueSize, Window, compare,
};
use dynamokv_rpc::pb::*;

use super::{
    Cancelled, ClusterSettings, Copies, DroppedKeyspace, Exchanges, Hints, Items, Keys, Keyspaces,
    Load, Located, Members, Ordered, Preview, Read, Ring, Statuses, Transfers, Workers, Wrote,
};
use crate::args::groups::command_list;
use crate::error::Error;
use crate::output::{Ink, Tone, View, json};

const A: &str = "3f9a2c5e77b01d44";
const B: &str = "8e01c6d9f2a35b70";
const C: &str = "c47d1180aa92e3f6";

fn members() -> Vec<Member> {
    let member = |node: &str, name: &str, port: u16, zone: &str, live| Member {
        node: node.to_owned(),
        name: name.to_owned(),
        address: format!("127.0.0.1:{port}"),
        zone: zone.to_owned(),
        weight: 100,
        status: NodeStatus::Up.into(),
        live,
        generation: 2,
        heartbeat: 4_711,
        in_ring: true,
        in_next_ring: false,
        ..Member::default()
    };
    vec![
        member(A, "n1", 7071, "east", true),
        Member {
            problems: vec!["disk-full".to_owned()],
            ..member(B, "n2", 7072, "west", true)
        },
        member(C, "n3", 7073, "west", false),
    ]
}

/// Two nodes answer, the third does not.
fn answers<A>(mut answer: impl FnMut(usize) -> A) -> Vec<(Member, Result<A, String>)> {
    let answers = members().into_iter().enumerate();
    answers
        .map(|(at, member)| match at {
            2 => (member, Err("Connection refused".to_owned())),
            _ => (member, Ok(answer(at))),
        })
        .collect()
}

/// The second node has a full disk.
fn problems(at: usize) -> impl Iterator<Item = Problem> {
    let full = Problem {
        kind: "disk-full".to_owned(),
        what: "disk full: writes are refused (data/n2 has 12 MiB free; 64 MiB are reserved)"
            .to_owned(),
        help: "free space on the disk of the data directory; a restart is not needed".to_owned(),
        lasts_ms: 95_000,
        ..Problem::default()
    };
    let down = Problem {
        kind: "down".to_owned(),
        subject: C.to_owned(),
        what: "n3 is down".to_owned(),
        help: "start it again, or run `dynamokv remove n3` if it is permanently lost".to_owned(),
        lasts_ms: 260_000,
        ..Problem::default()
    };
    (at == 1).then_some(full).into_iter().chain([down])
}

fn status(at: usize) -> StatusResponse {
    let member = members().swap_remove(at);
    StatusResponse {
        node: member.node,
        name: member.name,
        address: member.address,
        cluster_name: "dynamokv".to_owned(),
        cluster_id: "5ca1ab1e00000001".to_owned(),
        status: NodeStatus::Up.into(),
        generation: 2,
        version: "0.1.0".to_owned(),
        engine: "rocksdb".to_owned(),
        durability: "sync".to_owned(),
        uptime_ms: 7_260_000,
        opened_clean: true,
        ready: true,
        replicas: 3,
        read_quorum: 2,
        write_quorum: 2,
        nodes_known: 3,
        nodes_live: 2,
        hints: 12,
        warnings: problems(at)
            .map(|problem| {
                let lasts = problem.lasts_ms / 1_000;
                format!("{}, for {lasts} s: {}", problem.what, problem.help)
            })
            .collect(),
        problems: problems(at).collect(),
        certificate: None,
    }
}

fn ring() -> RingResponse {
    let share = |node: &str, partitions, first| RingShare {
        node: node.to_owned(),
        partitions,
        first,
        share: f64::from(partitions) / 512.0,
    };
    RingResponse {
        partitions: 256,
        replicas: 2,
        change: 3,
        fingerprint: "91c0ffee12345678".to_owned(),
        shares: vec![share(A, 171, 86), share(B, 171, 85), share(C, 170, 85)],
        open: Some(OpenChange {
            number: 4,
            proposer: A.to_owned(),
            stage: "double".to_owned(),
            fingerprint: "0badcafe12345678".to_owned(),
            leaving: vec![B.to_owned()],
            blocked_by: vec![C.to_owned()],
            partitions_gained: 86,
            partitions_streamed: 40,
            duty: Stage::Streamed.duty().to_owned(),
            ..OpenChange::default()
        }),
        location: None,
        pending: vec![PendingWish {
            node: A.to_owned(),
            wish: "change its weight or zone".to_owned(),
            waits_for: format!("change 4/{A} is open"),
        }],
    }
}

fn located() -> Located {
    let location = KeyLocation {
        token: "d1f3a86c20e7b954".to_owned(),
        partition: 209,
        owners: vec![B.to_owned(), C.to_owned()],
        next_owners: Vec::new(),
        fallbacks: vec![A.to_owned()],
    };
    let value = |clock: &str| Value {
        value: "tea".into(),
        time_ms: 1_763_900_000_000,
        clock: clock.to_owned(),
        ..Value::default()
    };
    let copies = Copies::of(&location, &members(), false);
    assert_eq!(copies.holders(&members()).len(), 3);
    let answers = answers(|at| ReadLocalResponse {
        values: vec![value(&format!("{B}.1@1")), value(&format!("{C}.4@2"))],
        siblings: 2,
        clock: format!("{{{B}.1@1, {C}.4@2}}"),
        marked: at == 0,
        state_hash: "9b1de0c7a85f43e2b6d01f9c8a7e5d34".to_owned(),
        ..ReadLocalResponse::default()
    });
    Located::new("default", b"cart", &location, &members(), copies, answers)
}

fn hints() -> Hints {
    let answers = answers(|at| HintsResponse {
        targets: vec![HintCount {
            target: C.to_owned(),
            count: 12 + at as u64,
            dirty_ranges: 0,
            oldest_ms: Some(65_000),
            delivered: 3,
            last_delivery_ms: Some(600_000),
        }],
    });
    Hints::new(&members(), answers)
}

fn transfers() -> Transfers {
    let response = |at| TransfersResponse {
        change: if at == 0 {
            format!("4/{A}")
        } else {
            String::new()
        },
        running: at == 0,
        partitions: 86,
        partitions_complete: 40,
        items: 20_311,
        bytes: 21 << 20,
        bytes_per_second: 8 << 20,
        bytes_per_second_max: 64 << 20,
        elapsed_ms: 2_600,
        failures: 1,
        streams: match at {
            0 => vec![TransferStream {
                partition: 41,
                source: B.to_owned(),
                under_way: true,
                items: 118,
                bytes: 130_000,
                failures: 0,
            }],
            _ => Vec::new(),
        },
    };
    let answers = answers(|at| (response(at), (at == 0).then_some(8 << 20)));
    Transfers::new(&members(), answers)
}

fn workers() -> Workers {
    let worker = |name: &str, state: &str, rounds, unit: &str| WorkerStatus {
        name: name.to_owned(),
        state: state.to_owned(),
        rounds,
        unit: unit.to_owned(),
        ..WorkerStatus::default()
    };
    let workers = vec![
        WorkerStatus {
            done: 1_024,
            total: Some(4_096),
            ..worker("hash trees", "running", 310, "buckets scrubbed")
        },
        WorkerStatus {
            done: 17,
            errors: 2,
            last_error: Some("n3: connection refused".to_owned()),
            last_error_ms_ago: Some(4_000),
            ..worker("hint delivery", "idle", 52, "objects")
        },
    ];
    let mut answers = answers(|_| workers.clone());
    answers.retain(|(member, _)| member.name != "n2");
    Workers::new(answers)
}

fn exchanges() -> Exchanges {
    let with = |partition, peer: &str, ago, differs| PartitionExchange {
        partition,
        peer: peer.to_owned(),
        compared_ms_ago: ago,
        differs_for_ms: differs,
    };
    let answers = answers(|at| ExchangesResponse {
        buckets_counted: 4_096,
        buckets: 4_096,
        keys: 30_000,
        tree_bytes: 3 << 20,
        exchanges: match at {
            0 => vec![
                with(1, B, Some(900), None),
                with(2, B, Some(400), Some(2_100)),
                with(2, C, None, None),
            ],
            _ => Vec::new(),
        },
        oldest_difference_ms: (at == 0).then_some(2_100),
        objects_pulled: 17,
        bytes_pulled: 18_000,
        objects_pushed: 2,
        bytes_pushed: 2_100,
    });
    Exchanges::new(&members(), answers)
}

fn ordered() -> Ordered {
    let share = |node: &str, gains, losses| PlannedShare {
        node: node.to_owned(),
        partitions: 171,
        gains,
        losses,
        bytes_in: u64::from(gains) << 16,
    };
    let preview = PreviewChangeResponse {
        fingerprint: "0badcafe12345678".to_owned(),
        moves: 171,
        moves_least: 171,
        bytes: 11 << 20,
        keys: 10_100,
        nodes: vec![share(A, 85, 0), share(B, 0, 171), share(C, 86, 0)],
        excess: 1.0,
        partitions_short: 0,
        crowded: Vec::new(),
        warnings: vec![
            "n3 is down: the change waits for it only where a majority needs it".to_owned(),
        ],
    };
    Ordered {
        order: "leave",
        node: B.to_owned(),
        name: "n2".to_owned(),
        replicas: None,
        preview: Preview::new(preview, SurvivalResponse::default(), &members()),
        ordered: true,
        finished: false,
        postponed: false,
        shown: false,
    }
}

fn cancelled() -> Cancelled {
    let mut request = WithdrawnRequest::default();
    request.node = Some(B.to_owned());
    request.what = "the request of n2 to leave".to_owned();

    let mut response = CancelResponse::default();
    response.withdrawn = vec![request];
    response.aborted = Some(4);

    let mut cancelled = Cancelled::new(response, &members());
    cancelled.ordered = true;
    cancelled
}

fn load() -> Load {
    let (mix, pattern) = Plan::workload("get").unwrap();
    let latency = |p50_us| Distribution {
        count: 120_000,
        mean_us: p50_us as f64 * 1.1,
        min_us: 210,
        p50_us,
        p90_us: p50_us * 2,
        p99_us: p50_us * 4,
        p99_9_us: p50_us * 8,
        p99_99_us: p50_us * 16,
        max_us: p50_us * 20,
        curve: vec![(0.5, p50_us), (1.0, p50_us * 20)],
    };
    let run = |p50_us, throughput| RunResult {
        name: "get, 16 in flight".to_owned(),
        plan: Plan {
            mix: mix.clone(),
            pattern,
            records: 10_000,
            value: ValueSize {
                min: 1_024,
                max: 1_024,
            },
            pace: Pace::Closed { in_flight: 16 },
            warm_up: Duration::from_secs(2),
            duration: Duration::from_secs(10),
            contexts: Contexts::Remembered,
            seed: 1,
        },
        elapsed_s: 10.0,
        operations: 120_000,
        throughput,
        failed: 2,
        failures: vec![FailureCount {
            kind: FailureKind::NotApplied,
            count: 2,
            example: "1 of 2 replicas answered".to_owned(),
        }],
        unsent: 0,
        missing: 0,
        read_first: 0,
        values_max: 1,
        lag: Distribution::default(),
        actions: vec![ActionResult {
            action: Action::Read,
            throughput,
            latency: latency(p50_us),
        }],
        window_s: 1.0,
        timeline: vec![Window {
            at_s: 0.0,
            operations: 12_000,
            p50_us,
            p99_us: p50_us * 4,
        }],
        cpu: Some(CpuUse {
            elapsed_s: 10.0,
            operations: 120_000,
            servers_s: vec![3.0, 3.5, 2.5],
            load_tool_s: 6.0,
            servers_ms_per_operation: Some(0.075),
            load_tool_ms_per_operation: Some(0.05),
        }),
    };
    let about = [("nodes".to_owned(), "3".to_owned())];
    let mut before = Results::new(about.into());
    let mut results = before.clone();
    before.runs.push(run(800, 10_000.0));
    results.runs.push(run(700, 12_000.0));
    let compared = Some(compare(&before, &results));
    Load { results, compared }
}

fn settings() -> ClusterSettings {
    let setting = |name: &str, value: &str, meaning: &str| ClusterSetting {
        name: name.to_owned(),
        value: value.to_owned(),
        meaning: meaning.to_owned(),
        ..Default::default()
    };
    let mut delay = setting(
        "feature-delay-s",
        "0",
        "seconds for which all members must have known a feature",
    );
    delay.set = true;
    let mut feature = setting(
        "format-11",
        "off",
        "on: nodes of 0.1.1 can no longer take part",
    );
    feature.unaware = vec![members()[2].node.clone()];
    let answer = SettingsResponse {
        version: 4,
        writer: members()[0].node.clone(),
        settings: vec![delay, feature],
        ..Default::default()
    };
    ClusterSettings::new(answer, &members())
}

fn keyspaces() -> Keyspaces {
    let known = [
        (
            "carts",
            "keys-max=1000000 read-quorum=3 requests-per-second=5000 strict",
        ),
        ("locks", "linearizable pending"),
        ("orders-2019", "dropped=7"),
        ("sessions", "last-writer ttl-s=1800 value-bytes-max=65536"),
    ];
    let settings = known.map(|(name, value)| ClusterSetting {
        name: format!("keyspace/{name}"),
        value: value.to_owned(),
        keys: (name == "carts").then_some(73_120),
        bytes: (name == "carts").then_some(9_400_000),
        unaware: if value.ends_with("pending") || value.starts_with("dropped") {
            vec![members()[2].node.clone()]
        } else {
            Vec::new()
        },
        ..ClusterSetting::default()
    });
    let answer = SettingsResponse {
        settings: settings.into(),
        ..SettingsResponse::default()
    };
    Keyspaces::new(answer, &members())
}

fn dropped() -> DroppedKeyspace {
    let size = KeyspaceSizeResponse {
        keys: 1_200_000,
        bytes: 340 << 20,
        estimated: true,
        ..KeyspaceSizeResponse::default()
    };
    let mut dropped = DroppedKeyspace::new("orders-2019", &size);
    dropped.ordered = true;
    dropped.finished = true;
    dropped
}

fn verified() -> super::Verified {
    use dynamokv::storage::{Damage, DamagedRecord, Family, Loss, ObjectKey, VerifyReport};

    let key = ObjectKey::new("default", "cart").unwrap();
    let mut report = VerifyReport::default();
    report.records = 120_000;
    report.bytes = 131_072_000;
    report.other_entries = 17;
    report.damaged_records = 1;
    report.damaged = vec![DamagedRecord {
        engine_key: key.encode(),
        key: Some(key),
        reason: Damage::Checksum,
    }];
    let item = ObjectKey::new("default", "orders").unwrap();
    let entry = (Family::OBJECTS, item.with_sort("17").unwrap().encode());
    report.losses = vec![Loss::new("log-0000000042", "is missing", Some(entry))];
    super::Verified::new("data/n2".as_ref(), &report)
}

fn both(name: &str, view: &impl View) -> [(String, String); 2] {
    [
        (format!("{name}, text"), view.human(Ink::NONE)),
        (format!("{name}, json"), json(view).unwrap()),
    ]
}

fn examples() -> Vec<(String, String)> {
    let error = Error::NotDone("cannot connect to 127.0.0.1:7071: Connection refused".to_owned());
    let mut examples = Vec::new();
    let one: &[&[u8]] = &[b"tea"];
    let two: &[&[u8]] = &[b"tea", b"milk\n"];
    examples.extend(both("get, one value", &Read::example(one)));
    examples.extend(both("get, two values", &Read::example(two)));
    let keys = [&b"cart"[..], b"\xff\x00"].map(|key| super::ListedKey::new(key, &[]));
    examples.extend(both("keys", &Keys::new("default", keys.into())));
    let map = dynamokv_client::DataType::Crdt(dynamokv_client::CrdtKind::Map);
    let typed = vec![super::ListedKey::new(b"cart:ada", &[map])];
    examples.extend(both("keys --types", &Keys::new("default", typed)));
    examples.extend(both("range", &Items::example()));
    let deleted = super::DeletedItems::new("default", b"room:42", 2);
    examples.extend(both("delete --items", &deleted));
    examples.extend(both("put", &Wrote::example()));
    let incremented = super::linearizable::Incremented::new("counters", b"visits", 42, 7);
    examples.extend(both("increment", &incremented));
    examples.extend(both("settle", &super::linearizable::Settled::example()));
    for (command, answered) in super::crdt::Answered::examples() {
        // The other texts are too simple to need a sample.
        let is_shown = |name: &str| name.ends_with(", json") || command == "map fields";
        let forms = both(command, &answered).into_iter();
        examples.extend(forms.filter(|(name, _)| is_shown(name)));
    }
    examples.extend(both("bench", &load()));
    examples.extend(both("status", &Statuses::one(status(0))));
    examples.extend(both(
        "status --all",
        &Statuses::all(answers(status), &ring(), None),
    ));
    examples.extend(both(
        "members",
        &Members::new("127.0.0.1:7071", members(), false),
    ));
    examples.extend(both(
        "ring",
        &Ring::new(ring(), super::survival::example(), members()),
    ));
    examples.extend(both("locate", &located()));
    examples.extend(both("hints", &hints()));
    examples.extend(both("transfers", &transfers()));
    examples.extend(both("exchanges", &exchanges()));
    examples.extend(both("workers", &workers()));
    examples.extend(both("leave", &ordered()));
    examples.extend(both("cancel", &cancelled()));
    examples.extend(both("keyspace list", &keyspaces()));
    examples.extend(both("keyspace drop", &dropped()));
    examples.extend(both("settings", &settings()));
    examples.extend(both("verify", &verified()));
    examples.extend(both("top", &super::ShownTop::example()));
    examples.extend(both("events", &super::ShownEvents::example()));
    examples.extend(both("backup restore", &super::Restoration::example()));
    examples.extend(both("import redis", &super::ImportedRedis::example()));
    let [_, previewed] = both("import --dry-run", &super::ImportPreview::example());
    examples.push(previewed);
    let [listed, _] = both("backup list", &super::BackupList::example());
    examples.push(listed);
    let commands = command_list(&crate::command_line());
    examples.push(("commands, text".to_owned(), commands.to_string()));
    examples.push(("errors, json".to_owned(), json(&error.shape()).unwrap()));
    examples
}

fn block(name: &str, text: &str) -> String {
    let language = name.rsplit(", ").next().unwrap();
    format!("<!-- {name} -->\n```{language}\n{text}```\n")
}

/// Returns the page with the current examples, or the name of an example without a place.
fn with_examples(page: &str, examples: &[(String, String)]) -> Result<String, String> {
    let mut page = page.to_owned();
    for (name, text) in examples {
        let mark = format!("<!-- {name} -->\n```");
        let start = page.find(&mark).ok_or_else(|| name.clone())?;
        let body = start + mark.len();
        let end = page[body..].find("\n```\n").ok_or_else(|| name.clone())?;
        page.replace_range(start..body + end + "\n```\n".len(), &block(name, text));
    }
    Ok(page)
}

#[test]
fn docs_show_the_current_output() {
    let (json, text): (Vec<_>, Vec<_>) = examples()
        .into_iter()
        .partition(|(name, _)| name.ends_with(", json"));
    let (commands, text): (Vec<_>, Vec<_>) = text
        .into_iter()
        .partition(|(name, _)| name == "commands, text");

    check_page("docs/reference/cli.md", &commands);
    check_page("crates/cli/tests/output/text.md", &text);
    check_page("crates/cli/tests/output/json.md", &json);
}

fn check_page(name: &str, examples: &[(String, String)]) {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let path = root.join(name);
    let page = std::fs::read_to_string(&path).unwrap();
    let right = with_examples(&page, examples)
        .unwrap_or_else(|example| panic!("{name} has no block <!-- {example} -->"));
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, right).unwrap();
        return;
    }
    let mut wrong = String::new();
    for (example, text) in examples {
        if !page.contains(&block(example, text)) {
            let _ = writeln!(wrong, "{}", block(example, text));
        }
    }
    assert!(
        wrong.is_empty(),
        "{name} is outdated (UPDATE_DOCS=1 updates it):\n{wrong}"
    );
}

#[test]
fn a_node_that_answers_is_not_to_be_removed() {
    let all = members().into_iter().zip((0..3).map(status).map(Ok));
    let text = Statuses::all(all.collect(), &ring(), None).human(Ink::NONE);
    assert!(
        text.contains("n3 is running, but cut off") && !text.contains("dynamokv remove"),
        "{text}"
    );
}

#[test]
fn an_outage_hides_only_the_problems_that_it_explains() {
    let with_symptoms = |at| {
        let mut status = status(at);
        for (kind, subject) in [("worker", "catalog"), ("hints", C), ("hints", A)] {
            status.problems.push(Problem {
                kind: kind.to_owned(),
                subject: subject.to_owned(),
                what: format!("{kind} of {subject}"),
                ..Problem::default()
            });
        }
        status
    };

    let text = Statuses::all(answers(with_symptoms), &ring(), None).human(Ink::NONE);
    assert_eq!(text.matches("warning:").count(), 2, "{text}");
    for part in [
        "n2: disk full",
        &format!("n1, n2: hints of {A}"),
        "shows: hints, worker",
    ] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn colours_do_not_change_the_text() {
    let views: [&dyn Fn(Ink) -> String; 3] = [
        &|ink| Statuses::all(answers(status), &ring(), None).human(ink),
        &|ink| located().human(ink),
        &|ink| Ring::new(ring(), super::survival::example(), members()).human(ink),
    ];
    for view in views {
        let coloured = view(Ink { colours: true });
        assert!(coloured.contains("\u{1b}["), "{coloured}");
        assert_eq!(
            anstream::adapter::strip_str(&coloured).to_string(),
            view(Ink::NONE)
        );
    }
    assert_eq!(Ink::NONE.paint(Tone::Bad, "x"), "x");
}

#[test]
fn a_setting_is_not_rounded_and_no_time_is_shown_in_weeks() {
    for (seconds, expected) in [
        (30 * 86_400, "30 days"),
        (86_400, "1 day"),
        (36 * 3_600, "36 hours"),
        (90 * 60, "90 minutes"),
        (90, "90 seconds"),
    ] {
        assert_eq!(super::exact_span(seconds), expected);
    }

    assert_eq!(super::span(30 * 86_400_000 - 50), "30 days");
}
