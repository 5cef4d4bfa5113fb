//! The problems of this node: what does not work, since when, and what helps.

pub(crate) mod bisection;
pub(crate) mod redaction;
pub(crate) mod retries;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use dynamokv_api::NodeNames;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// The effect of a problem on the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The node does not serve reads, or does not serve writes: it is not ready.
    NotReady,
    /// The node serves. Other nodes are told about the problem.
    Degraded,
    /// The node serves. Each node detects such problems of others by itself.
    Observed,
}

macro_rules! kinds {
    ($($kind:ident $name:literal $effect:ident after $grace:literal: $what:literal => $help:literal)*) => {
        /// The kind of a problem.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Kind {
            $(#[doc = $what] $kind,)*
        }

        impl Kind {
            /// All kinds, the worst first.
            pub(crate) const ALL: &'static [Self] = &[$(Self::$kind,)*];

            /// The name in metrics, log lines, JSON and gossip.
            pub(crate) fn name(self) -> &'static str {
                match self { $(Self::$kind => $name,)* }
            }

            pub(crate) fn effect(self) -> Effect {
                match self { $(Self::$kind => Effect::$effect,)* }
            }

            /// Describes the problem.
            fn what(self) -> &'static str {
                match self { $(Self::$kind => $what,)* }
            }

            /// Describes what an operator can do.
            fn help(self) -> &'static str {
                match self { $(Self::$kind => $help,)* }
            }

            /// Gossip intervals that the problem must last before it is reported. Restarts and
            /// membership changes cause some kinds for a moment.
            fn grace(self) -> u32 {
                match self { $(Self::$kind => $grace,)* }
            }
        }
    };
}

// `docs/reference/operations.md` has a table made from these texts. `NODE` is replaced by the subject.
kinds! {
    NoCluster "no-cluster" NotReady after 3:
        "this node knows no cluster"
        => "create one with `dynamokv serve --bootstrap`, or join one with `--seed HOST:PORT`, \
         the address of a member"
    Joining "joining" NotReady after 3:
        "this node is waiting to join the cluster"
        => "`dynamokv ring`, sent to a member, shows what it waits for"
    Leaving "leaving" NotReady after 3:
        "this node has left the ring, and stops when it has handed over its data"
        => "keep it running; start the members that are down, or `dynamokv remove` those that \
         are gone for good"
    Start "start" NotReady after 3:
        "this node has started, and serves no requests until the other members accept that"
        => "check the network between the nodes"
    Catalog "catalog" NotReady after 3:
        "this node has no copy of the catalog, and serves no requests until it has fetched one"
        => "check the network between the nodes; start the members that are down"
    OnlyCopy "only-copy" NotReady after 3:
        "this node has the only copy of its keys, and serves no reads until it counts again \
         after its start"
        => "nothing: that takes up to `exchange-interval-ms`, or until an open \
         membership change ends"
    IdInUse "id-in-use" NotReady after 3:
        "another live node has the same id: this one serves no requests until the other is silent"
        => "one of the two runs on a copy of the other's data directory: stop it, and start a \
         new node with an empty one and without `id`"
    Quorum "quorum" NotReady after 3:
        "this node reaches too few members for its default quorums, and serves only requests \
         that need fewer"
        => "check the network between the nodes; start the members that are down"
    DiskFailed "disk-failed" NotReady after 0:
        "an fsync failed: this node refuses writes until it is restarted, which `dynamokv serve` does automatically"
        => "check the disk (`dmesg`); if the problem lasts, restart the node"
    Writes "writes" NotReady after 0:
        "this node cannot write to its disk"
        => "check the disk and its mount (`dmesg`, `df`); restart the node if the problem lasts"
    Reads "reads" NotReady after 0:
        "this node cannot read its disk"
        => "check the disk (`dmesg`); stop the node, and run `dynamokv verify` to find damaged data"
    CertificateExpired "certificate-expired" NotReady after 0:
        "a certificate in the chain of this node has expired: no caller connects with TLS"
        => "replace its files; the node uses them without a restart"
    CertificateUsage "certificate-usage" NotReady after 0:
        "the certificate of this node lacks the extended key usage serverAuth: no caller \
         connects with TLS"
        => "replace its files; the node uses them without a restart"
    DiskFull "disk-full" Degraded after 0:
        "the disk is full: this node refuses writes other than deletes until there is room"
        => "clear a keyspace, delete large values or snapshots on that disk, or enlarge it; no \
         restart is needed. Deleted small values keep their room until their tombstones go"
    MemoryFull "memory-full" Degraded after 0:
        "the memory limit is reached: this node refuses new keys"
        => "raise the memory limit, lower `cache-mib`, add nodes, or clear a keyspace; a deleted \
         key frees its memory only with its tombstone. Restart the node if a clear frees none"
    MemoryLow "memory-low" Degraded after 0:
        "the memory limit is near: this node will refuse new keys"
        => "raise the memory limit, lower `cache-mib`, or add nodes"
    OpenFiles "open-files" Degraded after 0:
        "the process is running out of file descriptors"
        => "start the node with a higher limit of open files (`ulimit -n`, `LimitNOFILE=`), or a lower `connections-max`"
    Disk "disk" Degraded after 0:
        "the disk has lost or damaged data"
        => "check the disk (`dmesg`); the other owners replace lost data if there is room for it"
    Lost "lost" Degraded after 0:
        "the values of some keys are lost, and no replica has them"
        => "write or delete each key (`dynamokv put`, `dynamokv delete`), or restore a \
         backup or snapshot; the log names all keys"
    LinearizableLoss "linearizable-loss" Observed after 0:
        "most owners of some linearizable keys have lost their disks: acknowledged writes may \
         be undone"
        => "check the locks and counters of your applications, then run `dynamokv settings \
         linearizable-loss=accepted`; with `require-catch-up` these keys wait for that"
    Compaction "compaction" Degraded after 3:
        "compaction does not advance, so the data directory grows"
        => "check the disk (`dmesg`, `df`), and make room if it is full; compaction then goes \
         on by itself"
    Damage "damage" Degraded after 0:
        "damaged records were found"
        => "live owners replace them; if it happens again, stop the node, and run `dynamokv \
         verify` to find damaged data"
    Seeds "seeds" Observed after 1:
        "a seed cannot be reached"
        => "correct `seeds`, or start the missing node; if it is far away, raise \
         `connect-timeout-ms`"
    Settings "settings" Observed after 0:
        "a setting has no effect"
        => "the cluster keeps a value of its own: remove the setting"
    Certificate "certificate" Observed after 3:
        "the certificate of this node needs attention"
        => "replace its files; the node uses them without a restart"
    OpenPort "open-port" Observed after 0:
        "a port beyond this machine is open to everyone"
        => "set `tls-cert`, or `insecure = true` if that is meant"
    Clock "clock" Degraded after 3:
        "the clock of this node is wrong"
        => "correct the clock, and keep it synchronised (`timedatectl`, `chronyc tracking`)"
    Expiry "expiry" Degraded after 3:
        "the time is uncertain by more than a second: values may expire late"
        => "keep the clocks of all members synchronised (`timedatectl`, `chronyc tracking`), and \
         start those that are down"
    HashTrees "hash-trees" Degraded after 3:
        "replicas cannot be compared: the hash trees are incomplete"
        => "check the disk; stop the node, and run `dynamokv verify` to find damaged data"
    Transfers "transfers" Degraded after 3:
        "partitions that this node gains are not transferred"
        => "`dynamokv status --all` shows problems of the sources, `dynamokv transfers` the progress"
    Strays "strays" Degraded after 3:
        "data that this node no longer owns cannot be sent to its owners"
        => "`dynamokv status --all` shows problems of the owners"
    Refill "refill" Degraded after 0:
        "partitions are not refilled: this node does not count in reads of them"
        => "nothing, while their other owners are live: `dynamokv exchanges` shows the progress. \
         Start an owner that is down, or `dynamokv remove` it if it is gone for good"
    Down "down" Observed after 3:
        "NODE is down"
        => "start it again, or `dynamokv remove NODE` if it is gone for good"
    Displaced "displaced" Observed after 3:
        "a node with another id runs at the address of NODE"
        => "`dynamokv remove NODE` if its data is gone: a node that returns empty is a new member. \
         Otherwise start it on its data directory, at any address"
    Unreached "unreached" Observed after 10:
        "NODE sends heartbeats, but cannot be reached at its address"
        => "start it with `--advertise HOST:PORT` if other machines cannot resolve its host \
         name; otherwise check the network between the nodes"
    Avoided "avoided" Observed after 10:
        "NODE fails its probes, so requests avoid it"
        => "check its disk, and the network between it and the other nodes"
    IdConflict "id-conflict" Observed after 8:
        "two nodes have the id of NODE"
        => "stop the one that runs on a copy of the other's data directory, and start it with \
         an empty one and without `id`; `dynamokv members` shows the addresses"
    Change "change" Observed after 3:
        "the membership change waits for NODE"
        => "start it again if it is down, or `dynamokv remove NODE` if it is gone for good; \
         `dynamokv status --all` shows its other problems"
    Pending "pending" Observed after 3:
        "the membership change requested for NODE cannot begin"
        => "resolve what it waits for; `dynamokv ring` shows it as well"
    Exchange "exchange" Observed after 3:
        "replicas cannot be compared with another owner"
        => "`dynamokv status --all` shows problems of that node, `dynamokv exchanges` the comparisons"
    Hints "hints" Observed after 3:
        "hints cannot be delivered"
        => "`dynamokv status --all` shows problems of the recipient, `dynamokv hints` how many are waiting"
    HintRanges "hint-ranges" Observed after 0:
        "there are more than `hints-max` hints for NODE: whole ranges of keys will be sent"
        => "start the node soon, or `dynamokv remove NODE` if it is gone for good"
    Worker "worker" Observed after 3:
        "a background worker fails repeatedly"
        => "`dynamokv workers` shows its errors; it is tried again automatically"
    Creation "creation" Observed after 3:
        "a keyspace is being created, and refuses requests until more members are up"
        => "start them, or cancel the creation with `dynamokv keyspace drop`"
    LateKeys "late-keys" Observed after 0:
        "keys were written before their keyspace was created or restored"
        => "clients do not see them: save them with `dynamokv export --late-keys -k NAME`, then \
         run `dynamokv keyspace discard NAME`"
    Restore "restore" Observed after 0:
        "the restore of a keyspace is unfinished"
        => "wait for `dynamokv backup restore`, or repeat it if it has stopped; with `--abandon` \
         it leaves the keyspace as it is"
    CatalogRoom "catalog-room" Observed after 0:
        "the catalog is nearly full"
        => "drop keyspaces or revoke tokens that are not needed"
    Copies "copies" Observed after 8:
        "there are too few members"
        => "start more nodes with `--seed`"
    SingleCopy "single-copy" Observed after 8:
        "there are several nodes, but only one copy of each key"
        => "the data of a node is lost with its disk: `dynamokv set-replicas 3`"
    Siblings "siblings" Observed after 0:
        "keys have too many siblings"
        => "make clients write with the context of their last read, which merges siblings; \
         `dynamokv get KEY` shows them"
    RedisRefused "redis-refused" Observed after 0:
        "commands of Redis clients are refused"
        => "libraries may hide the error; this warning ends 10 minutes after the last refusal"
    Deletes "deletes" Observed after 120:
        "tombstones are kept until NODE confirms that it holds nothing older"
        => "nothing, if it comes back; `dynamokv remove NODE` if it is gone for good"
}

/// The subject of [`Kind::Disk`] for a node that lacks synced writes.
pub(crate) const LOST_WRITES: &str = "synced writes";

/// Greatest number of problems of one kind.
const SUBJECTS_MAX: usize = 100;

/// One thing that does not work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) kind: Kind,
    /// The partition or node that has the problem; empty for this node.
    pub(crate) subject: String,
    /// The subject for people: a node has its name here, and its id in `subject`.
    label: String,
    /// The details, without the names of keys: probes show them to callers without an identity.
    pub(crate) reason: String,
    pub(crate) lasts: Duration,
}

impl Problem {
    /// Returns whether this problem makes the node not ready.
    pub(crate) fn is_not_ready(&self) -> bool {
        self.kind.effect() == Effect::NotReady
    }

    /// Describes the problem without its details.
    pub(crate) fn what(&self) -> String {
        self.about(self.kind.what())
    }

    /// Describes what an operator can do.
    pub(crate) fn help(&self) -> String {
        self.about(self.kind.help())
    }

    /// Describes the problem, its duration, and what an operator can do.
    pub(crate) fn sentence(&self) -> String {
        let lasts = self.lasts.as_secs();
        let help = self.help();
        format!("{self}, for {lasts} s: {help}")
    }

    fn about(&self, text: &str) -> String {
        text.replace("NODE", &self.label)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = self.what();
        // The subject is omitted if the description names it already, or if it is empty.
        let subject = Some(&self.label).filter(|_| !self.kind.what().contains("NODE"));
        let details = subject.into_iter().chain([&self.reason]);
        let details: Vec<&str> = details
            .map(String::as_str)
            .filter(|text| !text.is_empty())
            .collect();
        match details.as_slice() {
            [] => f.write_str(&what),
            details => write!(f, "{what} ({})", details.join(": ")),
        }
    }
}

/// All current problems of the node.
#[derive(Debug, Default)]
pub(crate) struct Problems {
    /// The unit of the grace times.
    interval: Duration,
    known: Mutex<BTreeMap<(Kind, String), Known>>,
    names: Option<watch::Receiver<NodeNames>>,
}

#[derive(Debug)]
struct Known {
    since: Instant,
    reason: String,
    is_logged: bool,
}

impl Problems {
    /// Creates an empty list. `interval` is the gossip interval.
    pub(crate) fn new(interval: Duration) -> Self {
        Self {
            interval,
            ..Self::default()
        }
    }

    /// Makes the reports call nodes by these names.
    pub(crate) fn with_names(self, names: watch::Receiver<NodeNames>) -> Self {
        let names = Some(names);
        Self { names, ..self }
    }

    /// Adds a problem, or updates its reason.
    pub(crate) fn set(&self, kind: Kind, subject: impl fmt::Display, reason: impl fmt::Display) {
        let key = (kind, subject.to_string());
        let reason = reason.to_string();
        let mut known = self.known.lock();
        if let Some(known) = known.get_mut(&key) {
            known.reason = reason;
        } else if known.keys().filter(|(of, _)| *of == kind).count() < SUBJECTS_MAX {
            let new = Known {
                since: Instant::now(),
                reason,
                is_logged: false,
            };
            known.insert(key, new);
        }
    }

    /// Removes a problem.
    pub(crate) fn clear(&self, kind: Kind, subject: impl fmt::Display) {
        let subject = subject.to_string();
        self.retain(kind, |known| known != subject);
    }

    /// Replaces all problems of a kind.
    pub(crate) fn replace<S: fmt::Display, R: fmt::Display>(
        &self,
        kind: Kind,
        found: impl IntoIterator<Item = (S, R)>,
    ) {
        let found = found.into_iter();
        let found: BTreeMap<String, R> = found
            .map(|(subject, reason)| (subject.to_string(), reason))
            .collect();
        self.retain(kind, |subject| found.contains_key(subject));
        for (subject, reason) in found {
            self.set(kind, subject, reason);
        }
    }

    /// Removes all problems of a kind whose subject `keeps` rejects.
    pub(crate) fn retain(&self, kind: Kind, keeps: impl Fn(&str) -> bool) {
        let mut known = self.known.lock();
        known.retain(|(of, subject), _| *of != kind || keeps(subject));
    }

    /// Returns the problems that have outlasted their grace time, the worst first.
    pub(crate) fn all(&self) -> Vec<Problem> {
        let known = self.known.lock();
        let reported = known
            .iter()
            .filter(|((kind, _), known)| self.is_due(*kind, known));
        reported.map(|(key, known)| self.show(key, known)).collect()
    }

    /// Returns the problems that make this node not ready, without a grace time.
    pub(crate) fn not_ready(&self) -> Vec<Problem> {
        let known = self.known.lock();
        let reasons = known
            .iter()
            .filter(|((kind, _), _)| kind.effect() == Effect::NotReady);
        reasons.map(|(key, known)| self.show(key, known)).collect()
    }

    /// Logs the problems that are reported for the first time, with the names of their keys.
    pub(crate) fn log(&self) {
        let mut known = self.known.lock();
        for (key, known) in known.iter_mut() {
            if !known.is_logged && self.is_due(key.0, known) {
                known.is_logged = true;
                let problem = Problem {
                    reason: self.named(&known.reason),
                    ..self.show(key, known)
                };
                tracing::warn!(problem = key.0.name(), help = problem.help(), "{problem}");
            }
        }
    }

    fn is_due(&self, kind: Kind, known: &Known) -> bool {
        known.since.elapsed() >= self.interval * kind.grace()
    }

    fn named(&self, text: &str) -> String {
        match &self.names {
            Some(names) => names.borrow().in_text(text),
            None => text.to_owned(),
        }
    }

    fn show(&self, key: &(Kind, String), known: &Known) -> Problem {
        let (kind, subject) = key;
        Problem {
            kind: *kind,
            subject: subject.clone(),
            label: self.named(subject),
            reason: self.named(&redaction::redact(&known.reason)),
            lasts: known.since.elapsed(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const INTERVAL: Duration = Duration::from_secs(1);

    fn reported(problems: &Problems) -> Vec<String> {
        problems.all().iter().map(ToString::to_string).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn problems_are_reported_after_their_grace_time() {
        let problems = Problems::new(INTERVAL);
        problems.set(Kind::Hints, "n2", "refused");
        problems.set(Kind::Writes, "", "");
        let failed = Kind::Writes.what().to_owned();
        assert_eq!(reported(&problems), std::slice::from_ref(&failed));
        assert_eq!(problems.not_ready().len(), 1);
        tokio::time::advance(INTERVAL * 2).await;
        problems.set(Kind::Hints, "n2", "too large");
        tokio::time::advance(INTERVAL).await;
        let held = "hints cannot be delivered (n2: too large)";
        assert_eq!(reported(&problems), [failed, held.to_owned()]);
        assert_eq!(problems.all()[1].lasts, INTERVAL * 3, "since the first");
        problems.clear(Kind::Hints, "n2");
        problems.set(Kind::Hints, "n2", "");
        problems.clear(Kind::Writes, "");
        assert!(reported(&problems).is_empty(), "it began anew");
    }

    #[test]
    fn replacing_a_kind_keeps_the_others_and_is_bounded() {
        let problems = Problems::new(Duration::ZERO);
        problems.set(Kind::DiskFull, "", "");
        problems.replace(Kind::Down, [("n1", ""), ("n2", "")]);
        problems.replace(Kind::Down, [("n2", ""), ("n3", "")]);
        assert_eq!(reported(&problems)[1..], ["n2 is down", "n3 is down"]);
        assert_eq!(
            problems.all()[1].help(),
            "start it again, or `dynamokv remove n2` if it is gone for good"
        );
        problems.replace(Kind::Down, (0..1_000).map(|id| (id, "")));
        assert_eq!(reported(&problems).len(), 1 + SUBJECTS_MAX);
        problems.replace(Kind::Down, None::<(&str, &str)>);
        assert_eq!(reported(&problems).len(), 1);
    }

    const BEGINS: &str = "| kind | ready | what it says | what helps |\n|---|---|---|---|\n";

    #[test]
    fn the_manual_lists_every_kind() {
        let rows = Kind::ALL.iter().map(|kind| {
            let ready = match kind.effect() {
                Effect::NotReady => "no",
                Effect::Degraded | Effect::Observed => "yes",
            };
            let name = kind.name();
            let what = kind.what();
            let help = kind.help();
            format!("| `{name}` | {ready} | {what} | {help} |\n")
        });
        let table = rows.collect::<String>();
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/operations.md");
        let page = std::fs::read_to_string(&path).unwrap();
        let (before, rest) = page.split_once(BEGINS).unwrap();
        let end = rest.find("\n\n").unwrap() + 1;
        if std::env::var_os("UPDATE_DOCS").is_some() {
            let page = [before, BEGINS, &table, &rest[end..]].concat();
            std::fs::write(&path, page).unwrap();
            return;
        }
        assert!(
            rest[..end] == table,
            "docs/reference/operations.md lists other kinds: UPDATE_DOCS=1 cargo test --workspace --lib problems"
        );
    }
}
