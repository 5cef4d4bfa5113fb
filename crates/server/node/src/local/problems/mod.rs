//! The problems of this node: what does not work, since when, and what helps.
//!
//! Other parts set and clear problems, each by its *kind* and its *subject*, such as the id of a
//! member. A problem is reported once it has lasted for the *grace time* of its kind. The reports
//! go to the log, the metrics and `dynamokv status`.

pub(crate) mod gossiped;
mod host_advice;
#[cfg(test)]
mod page;
pub(crate) mod redaction;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use dynamokv_api::NodeNames;
use dynamokv_rpc::operator::worker_title;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::local::audience::Audience;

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

// `docs/reference/problems.md` is generated from these texts. `NODE` is replaced by the subject.
kinds! {
    NoCluster "no-cluster" NotReady after 3:
        "this node knows no cluster"
        => "to join one, give it a running member as `--seed HOST:PORT`, and wait until that \
         answers. Only if there is none yet, create one with `dynamokv serve --bootstrap`, or \
         with `--expect` on all nodes"
    AddressTaken "address-taken" NotReady after 0:
        "this node has an empty data directory and the address of the member NODE, and does not \
         join beside it"
        => "if that member's data still exists, start this node on it. If it is lost, run \
         `dynamokv remove NODE`; `replace = \"former-self\"` does that when it is safe. If this is \
         another node, give it another address or `name`"
    Joining "joining" NotReady after 3:
        "this node is waiting to join the cluster"
        => "run `dynamokv ring` against a member to see what the join is waiting for"
    Leaving "leaving" NotReady after 3:
        "this node has left the ring, and stops when it has handed over its data"
        => "keep this node running; start any members that are down, or run `dynamokv remove` for \
         those that are permanently lost"
    Start "start" NotReady after 3:
        "this node has just started, and serves no requests until the other members acknowledge \
         its start"
        => "check the network between the nodes"
    Catalog "catalog" NotReady after 3:
        "this node has no copy of the catalog of keyspaces, access tokens and settings, and \
         serves no requests until it has fetched one"
        => "check the network between the nodes; start the members that are down"
    OnlyCopy "only-copy" NotReady after 3:
        "this node has the only copy of its keys, and serves no reads until its startup checks \
         have finished"
        => "wait for up to `exchange-interval-ms`, or until the current membership change ends"
    IdInUse "id-in-use" NotReady after 3:
        "another live node has the same id: this node serves no requests until the other one stops"
        => "stop the node that runs on a copy of the other's data directory, and start a new node \
         with an empty data directory and without `id`"
    Quorum "quorum" NotReady after 3:
        "this node reaches too few members for its default quorums, and serves only requests with \
         a smaller R or W"
        => "check the network between the nodes; start the members that are down, or add nodes if \
         too few members are left"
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
        "a certificate in the chain of this node has expired: TLS connections to the node fail"
        => "replace the certificate files, or correct `secret-file`; the node reloads them without a \
         restart"
    CertificateUsage "certificate-usage" NotReady after 0:
        "the certificate of this node lacks the extended key usage serverAuth: TLS connections to \
         the node fail"
        => "replace the certificate files, or correct `secret-file`; the node reloads them without a \
         restart"
    DiskFull "disk-full" Degraded after 0:
        "the disk is full: this node refuses writes other than deletes until space is free. If \
         all replicas of a key are full, reads and deletes miss the writes that wait on fallbacks"
        => "add nodes, clear a keyspace, delete large values or snapshots, or enlarge the disk; no \
         restart is needed. Deleting small values frees no space until their tombstones are \
         removed"
    MemoryFull "memory-full" Degraded after 0:
        "the memory limit is reached: this node refuses new keys"
        => "raise the memory limit, lower `cache-mib`, add nodes, or clear a keyspace. Deleting a \
         key frees no memory until its tombstone is removed. Restart the node if clearing a \
         keyspace does not help"
    DiskLow "disk-low" Degraded after 0:
        "the disk is nearly full: this node will refuse writes"
        => "enlarge the disk, add nodes, or delete snapshots and unrelated files"
    MemoryLow "memory-low" Degraded after 0:
        "the memory limit is near: this node will refuse new keys"
        => "raise the memory limit, lower `cache-mib`, or add nodes"
    OpenFiles "open-files" Degraded after 0:
        "the process is running out of file descriptors"
        => "start the node with a higher limit of open files (`ulimit -n`, `LimitNOFILE=`), or a lower `connections-max`"
    Disk "disk" Degraded after 0:
        "the disk has lost or damaged data"
        => "check the disk (`dmesg`); the other replicas restore the lost data if the disk has \
         the space"
    Lost "lost" Degraded after 0:
        "the values of some keys are lost, and no replica has them"
        => "write or delete each key (`dynamokv put`, `dynamokv delete`), or restore a \
         backup or snapshot; the log names all keys"
    LinearizableLoss "linearizable-loss" Observed after 0:
        "most replicas of some linearizable keys have lost their disks, run on copies of them, or \
         were removed: acknowledged writes may be undone"
        => "check the locks and counters of your applications, then run \
         `dynamokv settings linearizable-loss=accepted`; keys on lost or copied disks are \
         unavailable until you do"
    Compaction "compaction" Degraded after 3:
        "compaction does not advance, so the data directory grows"
        => "check the disk (`dmesg`, `df`), and free some space if it is full; compaction then \
         resumes automatically"
    Damage "damage" Degraded after 0:
        "damaged records were found"
        => "the other replicas repair these records automatically; if it happens again, stop the \
         node, and run `dynamokv verify` to find damaged data"
    DataDir "data-dir" Observed after 0:
        "there is data outside the directory that `data-dir` names"
        => "stop the node, make sure that only `data-dir` has the files that the node uses now, \
         and start it again"
    Seeds "seeds" Observed after 1:
        "a seed cannot be reached"
        => "correct `seeds` or the secret, or start the missing node; if it is far away, raise \
         `connect-timeout-ms`"
    Bootstrap "bootstrap" Observed after 0:
        "this node would create a second cluster if it lost its disk"
        => "write its present `cluster` and `data-dir` into its settings, add other members to \
         `seeds`, remove `single` if it is set, and restart the node"
    OlderCluster "older-cluster" Degraded after 0:
        "an older cluster of the same name still runs, and had a member at this node's address"
        => "this cluster may lack its data; stop the nodes of the cluster that you do not want"
    Settings "settings" Observed after 0:
        "a setting has no effect"
        => "remove the setting from this node; the value stored in the cluster takes precedence"
    Zone "zone" Observed after 0:
        "the setting `zone` has changed, and is not applied, nor is `weight`"
        => "correct the setting and restart the node, or move it with `dynamokv set-place`, which \
         shows a preview"
    SettingsDiffer "settings-differ" Observed after 3:
        "a setting that must be equal on all nodes differs"
        => "give all nodes and gateways the same value, and restart those that you change, one at a time"
    Certificate "certificate" Observed after 3:
        "the certificate of this node needs attention"
        => "replace the certificate files, or correct `secret-file`; the node reloads them without a \
         restart"
    Token "token" Observed after 0:
        "access tokens expire soon, and have no successor"
        => "`dynamokv token list` shows them; create a token of the same name and deploy it, or \
         revoke a token that is no longer needed"
    OpenPort "open-port" Observed after 0:
        "a port that other machines can reach is open to everyone"
        => "finish the change to TLS by removing `tls-nodes` and `tls-clients`, or set \
         `insecure = true` if this is intended"
    Clock "clock" Degraded after 3:
        "the clock of this node is wrong"
        => "correct the clock, and keep it synchronised (`timedatectl`, `chronyc tracking`)"
    Expiry "expiry" Degraded after 3:
        "the time is uncertain by more than a second: values may expire late"
        => "keep the clocks of all members synchronised (`timedatectl`, `chronyc tracking`), and \
         start the members that are down"
    HashTrees "hash-trees" Degraded after 3:
        "replicas cannot be compared: the Merkle trees are incomplete"
        => "check the disk; stop the node, and run `dynamokv verify` to find damaged data"
    Transfers "transfers" Degraded after 3:
        "partitions that are moving to this node cannot be transferred"
        => "run `dynamokv status --all` to find problems on this node or the senders, and \
         `dynamokv transfers` to see the progress"
    Strays "strays" Degraded after 3:
        "this node cannot hand over data that now belongs on other nodes"
        => "run `dynamokv status --all` to find problems on the receiving nodes"
    Refill "refill" Degraded after 0:
        "partitions are not refilled from the other replicas yet: this node does not count \
         towards their read quorums"
        => "wait if the other replicas are up; `dynamokv exchanges` shows the progress. If a \
         replica is down, start it, or run `dynamokv remove` if it is permanently lost"
    Outdated "release-too-old" Observed after 0:
        "NODE runs too old a release: its calls are refused, and it counts as down"
        => "upgrade it, and start it again with its data directory"
    Migration "migration-waits" Observed after 3:
        "the migration of settings and keyspaces waits for NODE: admin commands are refused, and \
         membership changes wait"
        => "start it with this release, or run `dynamokv remove NODE` if it is permanently lost"
    Removal "removal-waits" Observed after 0:
        "NODE has been silent for `remove-after-s`, but cannot be removed safely"
        => "start it again with its data, or mend the network. Only if it is permanently lost, run \
         `dynamokv remove NODE`, with `--without-majority` if that is refused"
    Down "down" Observed after 3:
        "NODE is down"
        => "start it again, or run `dynamokv remove NODE` if it is permanently lost"
    Displaced "displaced" Observed after 3:
        "a node with another id runs at the address of NODE"
        => "start it with its original data directory, at any address. If that is lost, give the \
         new node `replace = \"former-self\"`, or run `dynamokv remove NODE`"
    Unreached "unreached" Observed after 10:
        "NODE sends heartbeats, but cannot be reached at its address"
        => "start it with `--advertise HOST:PORT` if other machines cannot resolve its host \
         name; otherwise check the network between the nodes"
    Avoided "avoided" Observed after 10:
        "NODE fails its probes, so requests avoid it"
        => "check its disk, and the network between it and the other nodes"
    IdConflict "id-conflict" Observed after 8:
        "two nodes have the id of NODE"
        => "stop the node that runs on a copy of the other's data directory, and start it with an \
         empty data directory and without `id`; `dynamokv members` shows the addresses"
    ChangeSpace "change-room" Observed after 0:
        "the membership change moves data to NODE, whose disk is full"
        => "enlarge that disk, or run `dynamokv cancel`, which takes the change back and deletes \
         the copies that it has made. The removal of a dead node cannot be cancelled"
    Change "change" Observed after 3:
        "the membership change waits for NODE"
        => "start it again if it is down, or run `dynamokv remove NODE` if it is permanently \
         lost; `dynamokv status --all` shows its other problems"
    Pending "pending" Observed after 3:
        "the membership change requested for NODE cannot begin"
        => "run `dynamokv ring` to see what blocks the change, and resolve that first"
    Exchange "exchange" Observed after 3:
        "anti-entropy cannot compare data with another replica"
        => "run `dynamokv status --all` to find problems on this node or that replica, and \
         `dynamokv exchanges` to see the comparisons"
    Hints "hints" Observed after 3:
        "hints cannot be delivered"
        => "run `dynamokv status --all` to find problems on the receiving node, and \
         `dynamokv hints` to see how many hints are waiting"
    HintRanges "hint-ranges" Observed after 0:
        "there are more than `hints-max` hints for NODE: whole ranges of keys will be sent"
        => "wait if the node is up again. Otherwise start it soon, or run `dynamokv remove NODE` if \
         it is permanently lost"
    Worker "worker" Observed after 3:
        "a background worker fails repeatedly"
        => "run `dynamokv workers` to see its errors; the node retries the work automatically"
    Creation "creation" Observed after 3:
        "a keyspace is being created, and refuses requests until more members are up"
        => "start the members that are down, or cancel the creation with `dynamokv keyspace drop`"
    LateKeys "late-keys" Observed after 0:
        "keys were written before their keyspace was created or restored"
        => "clients cannot see these keys: save them with `dynamokv export --late-keys -k NAME`, \
         then run `dynamokv keyspace discard NAME`"
    Restore "restore" Observed after 0:
        "the restore of a keyspace is unfinished"
        => "wait for `dynamokv backup restore`, or run it again if it has stopped; add \
         `--abandon` to give up and leave the keyspace as it is"
    CatalogRoom "catalog-room" Observed after 0:
        "the catalog is nearly full"
        => "drop keyspaces or revoke access tokens that you no longer need"
    Copies "copies" Observed after 8:
        "there are too few members"
        => "start more nodes with `--seed`"
    SingleCopy "single-copy" Observed after 8:
        "there are several nodes, but only one copy of each key"
        => "run `dynamokv set-replicas 3`; until then, losing a disk loses the data on it"
    Siblings "siblings" Observed after 0:
        "keys have too many siblings"
        => "make clients write with the context of their last read, which merges siblings; \
         `dynamokv get KEY` shows them"
    RedisRefused "redis-refused" Observed after 0:
        "commands of Redis clients are refused"
        => "check your application, because Redis libraries may hide the error; this warning ends \
         10 minutes after the last refusal"
    Deletes "deletes" Observed after 120:
        "tombstones cannot be removed until NODE confirms that it has none of the deleted values"
        => "start the node if it is down; otherwise run `dynamokv status NODE` to find its problems"
}

/// The subject of [`Kind::Disk`] for a node that lacks synced writes.
pub(crate) const LOST_WRITES: &str = "synced writes";

/// Greatest number of problems of one kind.
const SUBJECTS_MAX: usize = 100;

/// One thing that does not work. It is displayed as what is wrong, with the details.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub(crate) kind: Kind,
    /// The partition or node that has the problem; empty for this node.
    pub(crate) subject: String,
    /// The subject for people: a node has its name here, and its id in `subject`.
    label: String,
    /// The details, without the names of keys: probes show them to callers without an identity.
    pub(crate) reason: String,
    pub(crate) lasts: Duration,
    audience: Audience,
}

impl Problem {
    /// The name of its kind, such as `down`, as in the metric `dynamokv_problems`.
    pub fn kind(&self) -> &'static str {
        self.kind.name()
    }

    /// What has the problem, such as the id of a member; empty for this node itself.
    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// How long it has lasted.
    pub fn lasts(&self) -> Duration {
        self.lasts
    }

    /// Returns whether this problem makes the node not ready.
    pub fn is_not_ready(&self) -> bool {
        self.kind.effect() == Effect::NotReady
    }

    /// Describes the problem without its details.
    pub(crate) fn what(&self) -> String {
        self.about(self.kind.what())
    }

    /// Describes the remedy.
    pub fn help(&self) -> String {
        let for_host = host_advice::of(self.kind).filter(|_| self.audience == Audience::Host);
        self.about(for_host.unwrap_or(self.kind.help()))
    }

    /// Returns the problem with the advice for this reader.
    pub(crate) fn addressed_to(self, audience: Audience) -> Self {
        Self { audience, ..self }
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
        let subject = (!self.kind.what().contains("NODE")).then_some(&self.label);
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
    audience: Audience,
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

    /// Makes the reports advise this reader.
    pub(crate) fn addressed_to(self, audience: Audience) -> Self {
        Self { audience, ..self }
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

    /// Returns the first problem of a kind, without a grace time.
    pub(crate) fn of_kind(&self, kind: Kind) -> Option<Problem> {
        let known = self.known.lock();
        let (key, known) = known.iter().find(|((of, _), _)| *of == kind)?;
        Some(self.show(key, known))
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
        let label = match kind {
            Kind::Worker => worker_title(subject).to_owned(),
            _ => self.named(subject),
        };

        Problem {
            kind: *kind,
            subject: subject.clone(),
            label,
            reason: self.named(&redaction::redact(&known.reason)),
            lasts: known.since.elapsed(),
            audience: self.audience,
        }
    }
}

#[cfg(test)]
mod tests {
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
    fn a_worker_has_its_title_in_the_text_and_its_name_in_the_subject() {
        let problems = Problems::new(Duration::ZERO);
        problems.set(Kind::Worker, "register sweep", "no room");

        let expected = "a background worker fails repeatedly (linearizable repair: no room)";
        assert_eq!(reported(&problems), [expected]);
        assert_eq!(problems.all()[0].subject, "register sweep");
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
            "start it again, or run `dynamokv remove n2` if it is permanently lost"
        );
        problems.replace(Kind::Down, (0..1_000).map(|id| (id, "")));
        assert_eq!(reported(&problems).len(), 1 + SUBJECTS_MAX);
        problems.replace(Kind::Down, None::<(&str, &str)>);
        assert_eq!(reported(&problems).len(), 1);
    }
}
