//! What a platform and its network do to the copies. Each event tells which removals it permits,
//! and ends with a cluster that has settled.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;

use super::copies::{Copies, warnings};
use super::load::Load;
use super::name::{LAG_MAX, Lie};
use super::{Kept, broken, running};
use crate::dice::Dice;
use crate::host::Host;
use crate::network::Place;

const EVENTS: usize = 3;
/// Longer than a founder listens, and than copies take to notice a silence and agree on a removal.
const NOTICING: Duration = Duration::from_secs(30);
/// The time between the returns of two copies after a cut.
const STAGGER: Duration = Duration::from_millis(1_500);

pub(super) struct Events<'a> {
    pub(super) copies: &'a Copies,
    pub(super) load: &'a Load,
    pub(super) dice: Dice,
}

impl Events<'_> {
    pub(super) async fn play(&mut self) -> Kept {
        self.form().await?;

        for _ in 0..EVENTS {
            match self.dice.below(8) {
                0 | 1 => self.roll().await?,
                2 if self.copies.settings.has_directories => self.move_directory().await?,
                2 | 3 => self.scale().await?,
                _ => self.cut().await?,
            }
            self.recover().await?;
        }

        match self.copies.settings.has_directories {
            true => Ok(()),
            false => self.lose_two().await,
        }
    }

    /// Ends the faults of the name, and checks the cluster once it has settled.
    async fn recover(&mut self) -> Kept {
        self.lie(Lie::None);
        self.copies.settle().await?;
        self.load.check().await?;

        // The next event begins with a name that is right.
        let lag = self.copies.name.lock().lag;
        sleep(lag).await;
        Ok(())
    }

    fn begin(&self, event: &str) {
        let world = &self.copies.world;
        world.note(Place::Everybody, format_args!("event: {event}"));
        world.count(&format!("platform: {event}"), 1);
    }

    fn lie(&self, lie: Lie) {
        let world = &self.copies.world;
        world.note(Place::Everybody, format_args!("the name's lie: {lie:?}"));
        self.copies.name.lock().lie = lie;
    }

    fn isolate(&self, places: impl IntoIterator<Item = usize>) {
        let places = Vec::from_iter(places);
        let world = &self.copies.world;
        world.note(Place::Everybody, format_args!("cut off: {places:?}"));
        world.network(|network| network.isolate(&places));
    }

    /// Returns the places of so many copies.
    fn some(&mut self, count: usize) -> BTreeSet<usize> {
        let mut places = self.copies.places();
        (0..count)
            .map(|_| places.remove(self.dice.index(places.len())))
            .collect()
    }

    fn kill(&self, place: usize) {
        self.copies.permit_removal([place]);
        self.copies.kill(place);
    }

    async fn form(&mut self) -> Kept {
        let copies = self.copies;
        if self.dice.chance(500) {
            copies.name.lock().lag = self.dice.duration(Duration::ZERO, LAG_MAX);
        }
        let count = if self.dice.chance(700) { 5 } else { 3 };

        if copies.settings.expect == 1 {
            self.begin("one copy grows");
            copies.await_new(copies.add()?).await?;
            self.load.begin().await?;
            for _ in 1..count {
                copies.await_new(copies.add()?).await?;
            }
        } else {
            self.begin("copies start at once");
            for _ in 0..count {
                copies.add()?;
            }

            // Two of them, and the rest, each take themselves for all that there are.
            if self.dice.chance(300) {
                let side = self.some(2);
                self.isolate(side.clone());
                self.lie(Lie::Splits(side));
                sleep(NOTICING + LAG_MAX).await;
                self.isolate([]);
                self.lie(Lie::None);
            }
            copies.settle().await?;
            self.load.begin().await?;
        }

        self.recover().await?;
        let mut rings = running(&copies.world).map(|(_, parts)| parts.view().current.clone());
        match rings.all(|ring| ring.replication_factor() == 3) {
            true => Ok(()),
            false => broken("replicas_grow", format!("{count} copies keep fewer than 3")),
        }
    }

    /// Replaces copies by empty ones, each once the last is ready.
    async fn roll(&mut self) -> Kept {
        self.begin("rolling update");
        let copies = self.copies;
        let starts_first = self.dice.chance(600);

        for old in self.some(3) {
            if !starts_first {
                self.kill(old);
            }
            let new = if !starts_first && self.dice.chance(400) {
                copies.add_at_old_address(old)?;
                old
            } else {
                copies.add()?
            };

            if self.dice.chance(200) {
                self.lie(Lie::Fails);
                sleep(self.dice.duration(Duration::ZERO, NOTICING)).await;
                self.lie(Lie::None);
            }
            copies.await_new(new).await?;

            if starts_first {
                self.kill(old);
            }
        }
        Ok(())
    }

    /// Starts a copy on its directory at a new address, before or after its removal.
    async fn move_directory(&mut self) -> Kept {
        self.begin("a directory moves");
        for place in self.some(1) {
            self.copies.permit_removal([place]);
            self.copies.stop(place);
            sleep(self.dice.duration(Duration::ZERO, NOTICING * 2)).await;

            self.copies.world.host(place, Host::renew_address);
            self.copies.start(place)?;
        }
        Ok(())
    }

    /// Goes from five copies to three, or from three by way of six to five.
    async fn scale(&mut self) -> Kept {
        self.begin("scaling");
        let copies = self.copies;
        let goal = if copies.places().len() == 5 { 3 } else { 5 };

        // The new ones would suffice for a cluster, but the name lists copies that do not answer.
        if goal == 5 {
            self.isolate([copies.add()?, copies.add()?, copies.add()?]);
            sleep(NOTICING + LAG_MAX).await;
            self.isolate([]);
            copies.settle().await?;
        }

        for place in self.some(copies.places().len() - goal) {
            self.kill(place);
            copies.settle().await?;
        }
        Ok(())
    }

    /// Cuts a minority off for longer than the setting, whatever the name says meanwhile.
    async fn cut(&mut self) -> Kept {
        self.begin("cut");
        let copies = self.copies;
        let settings = copies.settings;
        let all = BTreeSet::from_iter(copies.places());
        let is_pair = all.len() == 5 && self.dice.chance(750);
        let minority = self.some(if is_pair { 2 } else { 1 });
        let majority = &all - &minority;

        let omits_minority = Lie::Omits(minority.clone());
        let omits_majority = Lie::Omits(majority.clone());
        let omits_more = Lie::Omits(&minority | &majority.iter().copied().take(1).collect());
        let lies = [
            Lie::None,
            Lie::Fails,
            omits_more,
            omits_minority.clone(),
            omits_majority.clone(),
        ];
        let lie = self.dice.pick(&lies).cloned().unwrap_or_default();

        // These are the rules of the manual.
        let has_word = lie == omits_minority;
        let keeps_replicas = !is_pair || !settings.has_linearizable;
        if has_word && (keeps_replicas || settings.without_majority)
            || !is_pair && !settings.without_majority
        {
            copies.permit_removal(minority.clone());
        }
        if lie == omits_majority && settings.without_majority {
            copies.permit_removal(majority);
        }
        let may_lose = settings.without_majority && (lie == omits_majority || has_word && is_pair);

        self.isolate(minority.clone());
        self.lie(lie);
        sleep(settings.remove_after + NOTICING).await;

        self.isolate(minority.into_iter().skip(1));
        sleep(STAGGER).await;
        self.isolate([]);
        self.lie(Lie::None);

        copies.settle().await?;
        if may_lose {
            self.load.forget_linearizable();
        }
        Ok(())
    }

    /// Kills two copies in memory at once, when every write is on all its replicas.
    async fn lose_two(&mut self) -> Kept {
        self.begin("two copies are lost at once");
        let copies = self.copies;
        let settings = copies.settings;
        self.load.set_on(false);
        sleep(NOTICING).await;

        let keeps_majorities = copies.places().len() == 5 && !settings.has_linearizable;
        let lost = self.some(2);
        if !keeps_majorities && !settings.without_majority {
            lost.into_iter().for_each(|place| copies.kill(place));
            sleep(settings.remove_after + NOTICING + LAG_MAX).await;
            return self.check_remedy_is_named().await;
        }

        let is_restart = self.dice.chance(500);
        for place in lost {
            self.kill(place);
            if is_restart {
                copies.add_at_old_address(place)?;
            }
        }
        while copies.places().len() < 3 {
            copies.add()?;
        }
        self.recover().await
    }

    async fn check_remedy_is_named(&self) -> Kept {
        for (place, parts) in running(&self.copies.world) {
            let warnings = warnings(&parts).await;
            if !warnings
                .iter()
                .any(|it| it.contains("cannot be removed safely"))
            {
                return broken("problems_are_reported", format!("n{place}: {warnings:?}"));
            }
        }
        Ok(())
    }
}
