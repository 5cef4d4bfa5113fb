//! The output of `dynamokv top` and `dynamokv events`: the sources of load, and recent events.

use dynamokv_console::{Event, Events, KeyspaceUse, Silent, Top};
use dynamokv_rpc::pb::RankedKey;
use serde::Serialize;

use super::{Unreachable, bytes, span, unreachable_lines, utc};
use crate::content::Content;
use crate::element;
use crate::output::{Ink, Tone, View, lines};

/// What causes the load and the data of the cluster.
#[derive(Debug, Serialize)]
pub(crate) struct ShownTop {
    keyspaces: Vec<KeyspaceUse>,
    /// Whether keys and bytes of the keyspaces are estimates.
    estimated: bool,
    counted_ms_ago: u64,
    hottest: Vec<HotKey>,
    largest: Vec<LargeKey>,
    unreachable: Vec<Unreachable>,
}

#[derive(Debug, Serialize)]
struct HotKey {
    keyspace: String,
    key: Content,
    requests_per_second: f64,
}

#[derive(Debug, Serialize)]
struct LargeKey {
    keyspace: String,
    key: Content,
    sort: Option<Content>,
    #[serde(skip)]
    is_element: bool,
    bytes: u64,
}

impl ShownTop {
    pub(crate) fn new(top: Top, limit: usize) -> Self {
        let hot = |of: RankedKey| HotKey {
            key: Content::of(&of.key),
            keyspace: of.keyspace,
            requests_per_second: (of.amount * 100.0).round() / 100.0,
        };
        let large = |of: RankedKey| LargeKey {
            key: Content::of(&of.key),
            sort: (!of.sort.is_empty()).then(|| element::shown_sort(&of.sort)),
            is_element: element::describe(&of.sort).is_some(),
            keyspace: of.keyspace,
            bytes: of.amount as u64,
        };
        Self {
            keyspaces: top.keyspaces.into_iter().take(limit).collect(),
            estimated: top.is_estimate,
            counted_ms_ago: top.counted_ms_ago,
            hottest: top.hottest.into_iter().take(limit).map(hot).collect(),
            largest: top.largest.into_iter().take(limit).map(large).collect(),
            unreachable: top.unreachable.into_iter().map(Into::into).collect(),
        }
    }
}

impl View for ShownTop {
    fn human(&self, ink: Ink) -> String {
        let rate = |rate: f64| format!("{rate:.*}", usize::from(rate > 0.0 && rate < 10.0));
        let known = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());

        let mut table = ink.table(&[
            "KEYSPACE", "READS/S", "WRITES/S", "ERRORS/S", "P50", "P99", "KEYS", "DATA",
        ]);
        for KeyspaceUse {
            name,
            rates,
            keys,
            bytes: size,
            ..
        } in &self.keyspaces
        {
            let [p50, p99] =
                [rates.p50_ms, rates.p99_ms].map(|ms| known(ms.map(|ms| format!("{ms:.1} ms"))));
            let [reads, writes, errors] = [rates.reads, rates.writes, rates.errors].map(rate);
            let keys = known(keys.map(|keys| keys.to_string()));
            let size = known(size.map(bytes));
            table.add_row([name.clone(), reads, writes, errors, p50, p99, keys, size]);
        }

        let mut text = lines(table);
        let how = if self.estimated {
            "estimated"
        } else {
            "counted"
        };
        text += &format!(
            "keys and data were {how} {} ago\n",
            span(self.counted_ms_ago)
        );

        let mut hottest = ink.table(&["REQUESTS/S", "KEYSPACE", "HOTTEST KEYS"]);
        for of in &self.hottest {
            hottest.add_row([
                rate(of.requests_per_second),
                of.keyspace.clone(),
                short(&of.key),
            ]);
        }

        let mut largest = ink.table(&["SIZE", "KEYSPACE", "LARGEST KEYS"]);
        for of in &self.largest {
            let before = if of.is_element { "," } else { " --sort" };
            let sort = of
                .sort
                .as_ref()
                .map(|sort| format!("{before} {}", short(sort)));
            let key = short(&of.key) + &sort.unwrap_or_default();
            largest.add_row([bytes(of.bytes), of.keyspace.clone(), key]);
        }

        for (table, what) in [(hottest, "hot"), (largest, "stored")] {
            text += &match table.is_empty() {
                true => format!("\nno {what} key to show\n"),
                false => format!("\n{}", lines(table)),
            };
        }
        text + &unreachable_lines(&self.unreachable, ink)
    }
}

/// Returns a key that fits a line. JSON has all of it.
fn short(key: &Content) -> String {
    let line = key.on_one_line();
    match line.char_indices().nth(100) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

/// What has happened in the cluster.
#[derive(Debug, Serialize)]
pub(crate) struct ShownEvents {
    events: Vec<Event>,
    unreachable: Vec<Unreachable>,
}

impl From<Events> for ShownEvents {
    fn from(all: Events) -> Self {
        Self {
            events: all.events,
            unreachable: all.unreachable.into_iter().map(Into::into).collect(),
        }
    }
}

impl View for ShownEvents {
    fn human(&self, ink: Ink) -> String {
        let mut table = ink.table(&["TIME", "EVENT", "WHAT", "SEEN BY"]);
        for event in &self.events {
            let by = event.by.as_ref().map(|by| format!(", by {by}"));
            let what = event.text.replace(char::is_control, " ") + &by.unwrap_or_default();
            let tone = Tone::warn_if(["down", "problem"].contains(&event.kind.as_str()));
            // Nodes and JSON call an admin command an `order`.
            let kind = match event.kind.as_str() {
                "order" => "admin",
                kind => kind,
            };
            table.add_row([
                ink.cell(Tone::Plain, utc(event.time_ms)),
                ink.cell(tone, kind),
                ink.cell(Tone::Plain, what),
                ink.cell(Tone::Dim, event.seen_by.join(",")),
            ]);
        }
        let shown = if table.is_empty() {
            "no events\n".to_owned()
        } else {
            lines(table)
        };
        shown + &unreachable_lines(&self.unreachable, ink)
    }
}

impl From<Silent> for Unreachable {
    fn from(silent: Silent) -> Self {
        Self {
            node: silent.node,
            name: silent.name,
            address: silent.address,
            error: silent.error,
        }
    }
}

#[cfg(test)]
impl ShownTop {
    pub(super) fn example() -> Self {
        let mut top = Top::default();
        let mut carts = KeyspaceUse::default();
        carts.name = "carts".to_owned();
        carts.keys = Some(120_400);
        carts.bytes = Some(34 << 20);
        carts.rates.reads = 1_840.0;
        carts.rates.writes = 212.0;
        carts.rates.p50_ms = Some(0.3);
        carts.rates.p99_ms = Some(4.1);
        let key = |key: &'static str, amount| RankedKey {
            keyspace: "carts".to_owned(),
            key: key.into(),
            amount,
            ..RankedKey::default()
        };
        top.hottest = vec![key("guest", 930.0)];
        top.largest = vec![key("ada", 2_400_000.0)];
        top.keyspaces.push(carts);
        top.counted_ms_ago = 12_000;
        Self::new(top, 10)
    }
}

#[cfg(test)]
impl ShownEvents {
    pub(super) fn example() -> Self {
        let mut command = Event::default();
        let mut down = Event::default();
        command.time_ms = 1_798_340_400_000;
        command.kind = "order".to_owned();
        command.text = "keyspace carts: clear".to_owned();
        command.by = Some("admin".to_owned());
        down.time_ms = 1_798_340_760_000;
        down.kind = "down".to_owned();
        down.text = "n3 is down".to_owned();
        down.node = Some("c47d1180aa92e3f6".to_owned());
        command.seen_by = vec!["n1".to_owned()];
        down.seen_by = vec!["n1".to_owned(), "n2".to_owned()];
        Self {
            events: vec![command, down],
            unreachable: Vec::new(),
        }
    }
}
