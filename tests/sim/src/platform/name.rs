//! The name under which a platform lists its copies, and the faults of its resolver.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::Resolver;
use parking_lot::Mutex;
use tokio::time::Instant;

pub(super) const NAME: &str = "copies:7000";
pub(super) const LAG_MAX: Duration = Duration::from_secs(20);

/// What the resolver gets wrong, beside its lag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Lie {
    #[default]
    None,
    Fails,
    /// It omits the copies at these places.
    Omits(BTreeSet<usize>),
    /// The copies at these places see only each other, and so do the rest.
    Splits(BTreeSet<usize>),
}

#[derive(Default)]
pub(super) struct Name {
    /// The address at each place, after each change.
    history: Vec<(Instant, BTreeMap<usize, String>)>,
    pub(super) lag: Duration,
    pub(super) lie: Lie,
}

impl Name {
    /// Lists a copy at a place, or none.
    pub(super) fn set(&mut self, place: usize, address: Option<String>) {
        let last = self.history.last().map(|(_, listed)| listed.clone());
        let mut listed = last.unwrap_or_default();
        match address {
            Some(address) => listed.insert(place, address),
            None => listed.remove(&place),
        };
        self.history.push((Instant::now(), listed));
    }

    fn resolve(&self, asker: usize) -> io::Result<Vec<String>> {
        let mut states = self.history.iter();
        let known = states.rfind(|(since, _)| since.elapsed() >= self.lag);
        let (_, listed) = known.ok_or(io::ErrorKind::NotFound)?;

        let is_shown = |place: &usize| match &self.lie {
            Lie::None => true,
            Lie::Fails => false,
            Lie::Omits(omitted) => !omitted.contains(place),
            Lie::Splits(side) => side.contains(place) == side.contains(&asker),
        };
        let shown = listed.iter().filter(|(place, _)| is_shown(place));
        let shown = Vec::from_iter(shown.map(|(_, address)| address.clone()));
        match shown.is_empty() {
            true => Err(io::ErrorKind::NotFound.into()),
            false => Ok(shown),
        }
    }
}

/// Returns the resolver of the copy at a place. Any other name is the address of one node.
pub(super) fn resolver(name: &Arc<Mutex<Name>>, place: usize) -> Resolver {
    let name = Arc::clone(name);
    Arc::new(move |asked| {
        let answer = match asked == NAME {
            true => name.lock().resolve(place),
            false => Ok(vec![asked]),
        };
        Box::pin(std::future::ready(answer))
    })
}
