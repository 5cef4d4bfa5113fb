//! The simulated network: what becomes of each message.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crate::dice::Dice;
use crate::sites::Sites;

/// An end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Place {
    /// The node at this place of the cluster.
    Node(usize),
    /// A client.
    Client(u32),
    /// No end of anything: what concerns all.
    Everybody,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `pad` heeds the width that the trace asks for.
        match self {
            Self::Node(place) => f.pad(&format!("n{place}")),
            Self::Client(client) => f.pad(&format!("c{client}")),
            Self::Everybody => f.pad("all"),
        }
    }
}

/// What becomes of one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fate {
    /// When it arrives; `None` if it never does.
    pub arrives: Option<Duration>,
    /// How long after that it arrives once more.
    pub again: Option<Duration>,
    /// Whether its connection holds it for a while.
    pub is_held: bool,
}

/// The weather between all places. Everything is per mille of messages, or a duration.
#[derive(Debug, Clone, Default)]
pub struct Weather {
    /// Messages that are lost.
    pub loss: u32,
    /// Messages that arrive twice.
    pub duplication: u32,
    /// Messages that are held up, and for how long at most.
    pub delay: (u32, Duration),
    /// Added to every message at random, so that they overtake each other.
    pub jitter: Duration,
    /// Requests that a proxy [stalls](Network::stall).
    pub stalls: u32,
}

/// The links between all places, and their faults.
#[derive(Debug)]
pub struct Network {
    dice: Dice,
    weather: Weather,
    sites: Option<Sites>,
    /// The pairs of sites whose link is cut, in both orders.
    cut_links: BTreeSet<(&'static str, &'static str)>,
    /// The bytes a second that each direction of a link between sites carries, if that is limited.
    bandwidth: Option<u64>,
    /// For each direction, when its queue will be empty.
    queues: BTreeMap<(&'static str, &'static str), Duration>,
    /// The bytes that have entered those queues.
    crossed_bytes: u64,
    cut: BTreeSet<(Place, Place)>,
    /// The nodes that reach only each other, and clients.
    isolated: Vec<usize>,
    /// Links of one direction that lose so many messages of a thousand.
    lossy: BTreeMap<(Place, Place), u32>,
    slow: BTreeSet<Place>,
    /// The paused places, and the end of each pause.
    paused: BTreeMap<Place, Duration>,
    /// Links on which calls are lost, and answers are not.
    blocked: BTreeSet<(Place, Place)>,
    /// The nodes that get no calls of other nodes.
    firewalled: BTreeSet<usize>,
    /// Links that hold their data, and until when. Either end may be [`Place::Everybody`].
    held: BTreeMap<(Place, Place), Duration>,
    /// When the last message arrives that was held.
    held_arrive: Duration,
}

impl Network {
    /// A good network: every message arrives once, within a millisecond inside a site.
    pub fn new(seed: u64, sites: Option<Sites>) -> Self {
        Self {
            dice: Dice::new(seed, "network"),
            weather: Weather::default(),
            sites,
            cut_links: BTreeSet::new(),
            bandwidth: None,
            queues: BTreeMap::new(),
            crossed_bytes: 0,
            cut: BTreeSet::new(),
            isolated: Vec::new(),
            lossy: BTreeMap::new(),
            slow: BTreeSet::new(),
            paused: BTreeMap::new(),
            blocked: BTreeSet::new(),
            firewalled: BTreeSet::new(),
            held: BTreeMap::new(),
            held_arrive: Duration::ZERO,
        }
    }

    /// Draws the fate of a message that is sent now.
    pub fn fate(&mut self, now: Duration, from: Place, to: Place) -> Fate {
        let lossy = self.lossy.get(&(from, to)).copied().unwrap_or_default();
        let lost = self.dice.chance(self.weather.loss.max(lossy));
        let twice = self.dice.chance(self.weather.duplication);
        let standstill = self.standstill(now, from).max(self.standstill(now, to));
        let held = self.held_for(now, from, to);
        let arrives = standstill.max(held) + self.journey(from, to);
        let again = self.journey(from, to);
        if lost || self.is_cut(from, to) {
            return Fate {
                arrives: None,
                again: None,
                is_held: false,
            };
        }

        let is_held = !held.is_zero();
        if is_held {
            self.held_arrive = self.held_arrive.max(now + arrives);
        }
        Fate {
            arrives: Some(arrives),
            again: twice.then_some(again),
            is_held,
        }
    }

    /// Draws for how long a proxy keeps a request before it passes it on.
    pub fn stall(&mut self) -> Duration {
        match self.dice.chance(self.weather.stalls) {
            true => self.dice.duration(Duration::ZERO, STALL_MAX),
            false => Duration::ZERO,
        }
    }

    fn journey(&mut self, from: Place, to: Place) -> Duration {
        let mut journey = self.dice.duration(SHORTEST, SHORT);
        journey += self.dice.duration(Duration::ZERO, self.weather.jitter);
        let (held_up, longest) = self.weather.delay;
        if self.dice.chance(held_up) {
            journey += self.dice.duration(Duration::ZERO, longest);
        }
        if self.is_slow(from) || self.is_slow(to) {
            journey += self.dice.duration(Duration::ZERO, SLOW);
        }
        if let Some(sites) = self.sites.filter(|_| self.link(from, to).is_some()) {
            journey += sites.round_trip / 2;
        }
        journey
    }

    /// Returns the sites of two nodes, if they differ. A client is beside the node that it calls.
    fn link(&self, from: Place, to: Place) -> Option<(&'static str, &'static str)> {
        let (Some(sites), Place::Node(from), Place::Node(to)) = (self.sites, from, to) else {
            return None;
        };
        sites
            .are_apart(from, to)
            .then(|| (sites.name_of(from), sites.name_of(to)))
    }

    /// Cuts the link between the sites of two places, if they are apart.
    pub fn cut_link(&mut self, one: usize, other: usize) {
        if let Some((here, there)) = self.link(Place::Node(one), Place::Node(other)) {
            self.cut_links.extend([(here, there), (there, here)]);
        }
    }

    /// Returns whether a link between sites is cut.
    pub fn has_cut_link(&self) -> bool {
        !self.cut_links.is_empty()
    }

    /// Ends the distance between the sites, or restores it.
    pub(crate) fn set_sites(&mut self, sites: Option<Sites>) {
        self.sites = sites;
    }

    /// Limits each direction of the links between sites to so many bytes a second.
    pub fn set_bandwidth(&mut self, bytes_per_second: Option<u64>) {
        self.bandwidth = bytes_per_second;
    }

    /// Returns the bytes that links of a limited bandwidth have carried.
    pub fn crossed_bytes(&self) -> u64 {
        self.crossed_bytes
    }

    /// Queues the next segment of a message of which `bytes` are left. Returns its size and when it
    /// is through, or `None` if the way has no limit. Messages take turns by their segments.
    pub(crate) fn enqueue(
        &mut self,
        now: Duration,
        from: Place,
        to: Place,
        bytes: usize,
    ) -> Option<(usize, Duration)> {
        let bandwidth = self.bandwidth?;
        let link = self.link(from, to)?;
        let segment = bytes.min(bandwidth.div_ceil(SEGMENTS_PER_SECOND) as usize);
        self.crossed_bytes += segment as u64;

        let empty_at = self.queues.entry(link).or_default();
        let takes = Duration::from_nanos(segment as u64 * 1_000_000_000 / bandwidth);
        *empty_at = now.max(*empty_at) + takes;
        Some((segment, *empty_at))
    }

    /// Mends all links between sites.
    pub fn mend_links(&mut self) {
        self.cut_links.clear();
    }

    /// Whether nothing gets from the one to the other.
    pub fn is_cut(&self, from: Place, to: Place) -> bool {
        if let (Place::Node(from), Place::Node(to)) = (from, to)
            && self.isolated.contains(&from) != self.isolated.contains(&to)
        {
            return true;
        }
        self.cut.contains(&(from, to))
            || self
                .link(from, to)
                .is_some_and(|link| self.cut_links.contains(&link))
    }

    /// Cuts the nodes at these places off from all other nodes. Only the next call ends that.
    pub fn isolate(&mut self, places: &[usize]) {
        self.isolated = places.to_vec();
    }

    /// Cuts one direction.
    pub fn cut(&mut self, from: Place, to: Place) {
        self.cut.insert((from, to));
    }

    /// Loses so many messages of a thousand in one direction.
    pub fn lose(&mut self, from: Place, to: Place, per_mille: u32) {
        self.lossy.insert((from, to), per_mille);
    }

    /// Mends all cuts and all links that lose messages.
    pub fn mend(&mut self) {
        self.cut.clear();
        self.lossy.clear();
    }

    /// Loses the calls from one place to another, but not its answers to that one's calls.
    pub fn block_calls(&mut self, from: Place, to: Place) {
        self.blocked.insert((from, to));
    }

    /// Returns whether the calls from one place to another are lost.
    pub fn blocks_calls(&self, from: Place, to: Place) -> bool {
        matches!((from, to), (Place::Node(_), Place::Node(to)) if self.firewalled.contains(&to))
            || self.blocked.contains(&(from, to))
    }

    /// Sets whether the node at a place loses all calls of other nodes. No other fault ends that.
    pub fn set_firewall(&mut self, place: usize, is_closed: bool) {
        if is_closed {
            self.firewalled.insert(place);
        } else {
            self.firewalled.remove(&place);
        }
    }

    /// Lets all calls pass again.
    pub fn unblock_calls(&mut self) {
        self.blocked.clear();
    }

    /// Holds the messages of one direction until then.
    pub fn hold(&mut self, from: Place, to: Place, until: Duration) {
        self.held.insert((from, to), until);
    }

    fn held_for(&self, now: Duration, from: Place, to: Place) -> Duration {
        let links = [(from, to), (Place::Everybody, to), (from, Place::Everybody)];
        let until = links.iter().filter_map(|link| self.held.get(link)).max();
        until.map_or(Duration::ZERO, |until| until.saturating_sub(now))
    }

    /// Returns the time until all messages that were held have arrived; `None` if they have.
    pub fn held_arrive_in(&self, now: Duration) -> Option<Duration> {
        self.held_arrive.checked_sub(now)
    }

    /// Returns whether all messages between two places arrive at once, both ways.
    pub fn is_clear(&self, now: Duration, one: Place, other: Place) -> bool {
        let Weather {
            loss,
            delay: (delayed, _),
            jitter,
            ..
        } = self.weather;
        let passes = |from, to| {
            let loses = self.is_cut(from, to)
                || self.blocks_calls(from, to)
                || self.lossy.contains_key(&(from, to));
            let wait = self.standstill(now, from) + self.held_for(now, from, to);
            !loses && !self.is_slow(from) && wait.is_zero()
        };
        loss == 0 && delayed == 0 && jitter.is_zero() && passes(one, other) && passes(other, one)
    }

    /// A place stands still until then: what it has sent or is sent arrives when it goes on.
    pub fn pause(&mut self, place: Place, until: Duration) {
        self.paused.insert(place, until);
    }

    /// Ends all pauses.
    pub fn go_on(&mut self) {
        self.paused.clear();
    }

    /// How long a place will stand still yet.
    pub fn standstill(&self, now: Duration, place: Place) -> Duration {
        let until = self.paused.get(&place).copied().unwrap_or_default();
        until.saturating_sub(now)
    }

    /// Whether a place is slow.
    pub fn is_slow(&self, place: Place) -> bool {
        self.slow.contains(&place)
    }

    /// Makes a place slow.
    pub fn slow_down(&mut self, place: Place) {
        self.slow.insert(place);
    }

    /// Ends the slowness of all places.
    pub fn hurry(&mut self) {
        self.slow.clear();
    }

    /// Changes the weather.
    pub fn weather(&mut self) -> &mut Weather {
        &mut self.weather
    }

    /// Ends all faults but an [isolation](Self::isolate) and [firewalls](Self::set_firewall).
    pub fn clear_up(&mut self) {
        self.weather = Weather::default();
        self.mend();
        self.mend_links();
        self.hurry();
        self.go_on();
        self.unblock_calls();
        self.held.clear();
    }
}

const SEGMENTS_PER_SECOND: u64 = 50;
const SHORTEST: Duration = Duration::from_micros(50);
const SHORT: Duration = Duration::from_millis(1);
const STALL_MAX: Duration = Duration::from_secs(2);
const SLOW: Duration = Duration::from_millis(400);
