//! Random sequences of writes, deletes, drops, backups, prunes and restores, with interruptions, wrong
//! clocks and damaged files. The oracle is a copy of the map from the beginning of each backup.
//!
//! Some keys are counters, sets and maps. The node has a model of how their numbers merge.
//!
//! `SEEDS=1000` in the environment runs more of them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{env, fs};

use dynamokv_backup::{
    Account, CreateOptions, Error, Mode, Outcome, Restore, RestoreOptions, create,
};
use dynamokv_storage::ObjectKey;
use dynamokv_storage::crdt::SORT_PREFIX;
use fastrand::Rng;
use tempfile::TempDir;

use crate::files::{files, new_directory, open};
use crate::map::{Accident, Bug, Keys, Map};
use crate::tier::by_tier;

const SEEDS: u64 = 40;
const STEPS: usize = 60;
const KEYSPACES: [&str; 2] = ["carts", "sessions"];
/// The ends of the sort keys of a counter, two members and two fields.
const ELEMENTS: [&[u8]; 5] = [b"c", b"sa", b"sb", b"ma", b"mb"];
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

/// The error is a broken promise.
type Checked = Result<(), String>;

fn ensure(holds: bool, broken: &str) -> Checked {
    holds.then_some(()).ok_or_else(|| broken.to_owned())
}

struct Model {
    rng: Rng,
    map: Map,
    directory: TempDir,
    /// What the map had when each backup began.
    copies: BTreeMap<String, Keys>,
    /// The backups that were made during a restore. An overwrite from one removes no element.
    partial: BTreeSet<String>,
    latest: String,
    last_whole: Option<String>,
    /// The mode and backup of the last restore that has begun to write each keyspace.
    begun: BTreeMap<&'static str, (Mode, String)>,
}

impl Model {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut map = Map::default();
        map.bug = bug;
        map.now_ms.set(100 * YEAR_MS);

        Self {
            rng: Rng::with_seed(seed),
            map,
            directory: new_directory(),
            copies: BTreeMap::new(),
            partial: BTreeSet::new(),
            latest: String::new(),
            last_whole: None,
            begun: BTreeMap::new(),
        }
    }

    async fn run(mut self) -> Checked {
        for _ in 0..STEPS {
            let keyspace = self.rng.choice(KEYSPACES).unwrap();
            match self.rng.u8(..20) {
                0..5 => self.write(keyspace),
                5..8 => self.back_up(keyspace).await?,
                8..16 => self.restore_and_retry(keyspace).await?,
                16 => self.map.drop_keyspace(keyspace),
                17 => self.damage(),
                18 => self
                    .map
                    .now_ms
                    .set(self.rng.u64(99 * YEAR_MS..101 * YEAR_MS)),
                _ => self.prune().await?,
            }
            self.map.accident.take();
        }
        self.recover_from_total_loss().await
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn write(&mut self, keyspace: &str) {
        let deletes = self.rng.choice([0.1, 0.1, 1.0]).unwrap();
        for _ in 0..self.rng.u8(1..40) {
            let mut key = ObjectKey::new(keyspace, vec![self.rng.u8(..16)]).unwrap();
            if key.key()[0] < 4 {
                let element = self.rng.choice(ELEMENTS).unwrap();
                key = key.with_sort([SORT_PREFIX, element].concat()).unwrap();
            }
            self.map
                .put(key, (self.rng.f32() >= deletes).then(|| self.rng.u64(..)));
        }
    }

    fn damage(&mut self) {
        let all: Vec<_> = files(self.path())
            .iter()
            .flat_map(|backup| files(backup))
            .collect();
        let Some(first) = self.rng.choice(0..all.len()) else {
            return;
        };

        // A neighbour may be the file of keys, or the copy of the manifest.
        for path in all[first..].iter().take(self.rng.usize(1..=2)) {
            let mut bytes = fs::read(path).unwrap();
            let at = self.rng.usize(..bytes.len());
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }

    fn plan_accident(&mut self, keyspace: &'static str, calls_max: u32) {
        let accident = match self.rng.u8(..6) {
            0 | 1 => Some(Accident::Interruption),
            2 => Some(Accident::Drop(keyspace)),
            _ => None,
        };
        self.map
            .accident
            .set(Some(self.rng.u32(2..calls_max)).zip(accident));
    }

    /// Retries a backup until it ends.
    async fn back_up(&mut self, keyspace: &'static str) -> Checked {
        let mut options = CreateOptions::default();
        options.full = self.rng.u8(..4) == 0;

        let manifest = loop {
            options.random = self.rng.u32(..);
            self.plan_accident(keyspace, 40);
            let copy = self.map.keys.borrow().clone();
            let made = create(&self.map, &open(self.path()).await, &options).await;

            for (name, _) in open(self.path()).await.all() {
                self.copies
                    .entry(name.to_owned())
                    .or_insert_with(|| copy.clone());
            }
            match made {
                Ok(manifest) => break manifest,
                Err(Error::Disturbed(_)) if self.rng.u8(..4) == 0 => {
                    self.map.drop_keyspace(keyspace)
                }
                Err(Error::Disturbed(_)) => {}
                Err(error) => return Err(format!("no backup: {error}")),
            }
        };

        if !manifest.restoring.is_empty() {
            self.partial.insert(manifest.name.clone());
        }
        self.latest.clone_from(&manifest.name);
        if manifest.is_complete() && manifest.restoring.is_empty() {
            self.last_whole = Some(manifest.name);
        }
        ensure(
            self.is_intact(&self.latest).await,
            "a new backup is damaged",
        )
    }

    async fn is_intact(&self, name: &str) -> bool {
        let verified = async {
            open(self.path())
                .await
                .choose(Some(name))?
                .verify(|_| ())
                .await
        };
        verified.await.is_ok()
    }

    async fn prune(&mut self) -> Checked {
        let mut needed = Vec::new();
        for name in self.last_whole.iter().chain([&self.latest]) {
            if self.is_intact(name).await {
                needed.push(name);
            }
        }

        let repository = open(self.directory.path()).await;
        let obsolete = repository
            .obsolete(self.rng.usize(1..3).try_into().unwrap(), 0)
            .unwrap();
        let pruned = repository.prune(&obsolete).await;
        ensure(
            pruned.is_ok() || needed.len() < 2,
            "intact backups are not pruned",
        )?;

        for name in needed {
            ensure(self.is_intact(name).await, "the last good backup is pruned")?;
        }
        Ok(())
    }

    /// Before an unfinished restore is retried, clients may write and a backup may be due.
    async fn restore_and_retry(&mut self, keyspace: &'static str) -> Checked {
        let modes = [Mode::Fill, Mode::Merge, Mode::Overwrite, Mode::Overwrite];
        let mode = self.rng.choice(modes).unwrap();
        self.restore(keyspace, mode).await?;

        let is_unfinished = self.map.claims.borrow().contains_key(keyspace);
        if is_unfinished && self.rng.u8(..3) == 0 {
            self.write(keyspace);
            self.back_up(keyspace).await?;
            self.restore(keyspace, mode).await?;
        }
        Ok(())
    }

    async fn restore(&mut self, keyspace: &'static str, mode: Mode) -> Checked {
        let mut options = RestoreOptions::default();
        options.keyspaces = vec![(keyspace.to_owned(), keyspace.to_owned())];
        options.mode = mode;
        options.salvage = self.rng.u8(..3) == 0;
        options.anew = self.rng.u8(..8) == 0;
        options.random = self.rng.u32(..);
        if self.rng.u8(..4) == 0 {
            options.backup = self.rng.choice(self.copies.keys()).cloned();
        }

        // Find the backup that the operator means.
        let claim = self.map.claims.borrow().get(keyspace).cloned();
        let continued = self
            .begun
            .get(keyspace)
            .filter(|(mode, _)| claim.is_some() && *mode == options.mode && !options.anew);
        let meant = options.backup.as_ref().or(continued.map(|(_, name)| name));
        let meant = meant.unwrap_or(&self.latest).clone();

        self.plan_accident(keyspace, 16);
        let outcome = self.run_restore(&options).await;
        if self.map.claims.borrow().get(keyspace) != claim.as_ref() {
            self.begun.insert(keyspace, (options.mode, meant.clone()));
        }

        match outcome {
            Ok(outcome) if outcome.gaps.is_empty() => {
                self.check(keyspace, &meant, &options, outcome.account)
            }
            _ => Ok(()),
        }
    }

    async fn run_restore(&mut self, options: &RestoreOptions) -> Result<Outcome<Error>, Error> {
        self.map.account = Account::default();
        self.map.lost.take();

        let restore = Restore::plan(&self.map, open(self.path()).await, options.clone()).await?;
        let outcome = restore.run(&mut self.map).await?;
        assert_eq!(outcome.lost, self.map.lost.borrow().len() as u64);
        assert!(outcome.is_complete() || options.salvage);
        Ok(outcome)
    }

    /// Checks that each key of a backup is back, or was named as lost, or counted as kept back.
    fn check(
        &self,
        keyspace: &str,
        backup: &str,
        options: &RestoreOptions,
        account: Account,
    ) -> Checked {
        let mode = options.mode;
        let mut expected = self.copies[backup].clone();
        expected.retain(|key, write| {
            key.keyspace().as_str() == keyspace
                && write.value.is_some()
                && !self.map.lost.borrow().contains(key)
        });

        let mut kept = 0;
        for (key, saved) in &expected {
            let found = self.map.get(key);
            if found.value != saved.value {
                ensure(
                    mode != Mode::Overwrite && found.sequence > saved.sequence,
                    "a key is not back",
                )?;
                kept += 1;
            }
        }

        if mode == Mode::Overwrite && !options.salvage && !self.partial.contains(backup) {
            for (key, found) in self.map.keys.borrow().iter() {
                let is_reset = expected.keys().any(|saved| saved.token() == key.token());
                let is_added = found.value.is_some() && !expected.contains_key(key);
                ensure(!(is_reset && is_added), "a key is not back")?;
            }
        }

        ensure(
            account.kept == kept && account.total() == expected.len() as u64,
            "the account is wrong",
        )
    }

    /// Whatever the location has by now, one more backup brings everything back.
    async fn recover_from_total_loss(&mut self) -> Checked {
        self.map.claims.take();
        self.map
            .put(ObjectKey::new("carts", "last").unwrap(), Some(0));
        let values = |map: &Map| -> BTreeMap<_, _> {
            let keys = map.keys.take().into_iter();
            keys.filter_map(|(key, write)| Some((key, write.value?)))
                .collect()
        };

        let made = create(
            &self.map,
            &open(self.path()).await,
            &CreateOptions::default(),
        )
        .await;
        made.map_err(|error| error.to_string())?;
        let before = values(&self.map);

        self.map = Map::default();
        let restored = self.run_restore(&RestoreOptions::default()).await;
        restored.map_err(|error| error.to_string())?;
        ensure(values(&self.map) == before, "the cluster is not back")
    }
}

#[tokio::test]
async fn a_restore_that_succeeds_has_brought_back_the_backup_that_was_meant() {
    let seeds = env::var("SEEDS").map_or(by_tier(2, SEEDS), |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        assert_eq!(Model::new(seed, None).run().await, Ok(()), "seed {seed}");
    }
}

#[tokio::test]
async fn each_planted_bug_is_caught() {
    // The search begins at a seed that is known to catch the bug.
    for (bug, first) in [
        (Bug::RecordsSkipped, 5),
        (Bug::ClaimIgnored, 0),
        (Bug::DropUnnoticed, 1),
        (Bug::SpanIgnored, 2),
    ] {
        let mut seed = first;
        while Model::new(seed, Some(bug)).run().await != Err("a key is not back".to_owned()) {
            seed = (seed + 1) % SEEDS;
            assert_ne!(seed, first, "{bug:?}");
        }
    }
}

#[tokio::test]
async fn a_restore_fails_whenever_its_keyspace_is_dropped_and_keeps_its_backup_from_prunes() {
    let mut model = Model::new(0, None);
    let mut options = RestoreOptions::default();
    let mut full = CreateOptions::default();
    full.full = true;

    model
        .map
        .put(ObjectKey::new("carts", "cart").unwrap(), Some(1));
    for _ in 0..2 {
        let made = create(&model.map, &open(model.path()).await, &full).await;
        options.backup.get_or_insert(made.unwrap().name);
    }

    options.mode = Mode::Overwrite;
    for calls in 1.. {
        model
            .map
            .accident
            .set(Some((calls, Accident::Drop("carts"))));
        if model.run_restore(&options).await.is_ok() {
            assert!(
                model.map.accident.take().is_some(),
                "a drop at call {calls}"
            );
            break;
        }
    }

    model.map.accident.set(Some((4, Accident::Interruption)));
    model.run_restore(&options).await.unwrap_err();
    model.map.accident.take();
    create(&model.map, &open(model.path()).await, &full)
        .await
        .unwrap();
    assert_eq!(
        open(model.path()).await.obsolete(1.try_into().unwrap(), 0),
        Ok(Vec::new())
    );
}
