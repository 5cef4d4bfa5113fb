//! An application that removes something by the Rust client, and writes it again at once. No late
//! attempt of the removal may take that write.

use std::sync::Arc;

use dynamokv_client::{Client, ItemRange, Result};
use tokio::time::sleep;

use super::line::Line;
use super::{KEY_PREFIX, KEYS_MAX, THINK_MAX, THINK_MIN};
use crate::dice::Dice;
use crate::limits::Limit;
use crate::network::Place;
use crate::run::FURTHER_KEYS;
use crate::world::World;

const NAME: &str = "removals_spare_later_writes";
const CLIENT: u32 = 949;
/// The name of the field or item.
const MILK: &str = "milk";

pub(super) struct Removals {
    world: Arc<World>,
    client: Client<Line>,
    /// The keys whose removal and write are both acknowledged.
    rewritten: Vec<(String, Removal)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Removal {
    Field,
    Overwrite,
    Map,
    Range,
    KeyOfMap,
    KeyOfValue,
}

impl Removal {
    const ALL: [Self; 6] = [
        Self::Field,
        Self::Overwrite,
        Self::Map,
        Self::Range,
        Self::KeyOfMap,
        Self::KeyOfValue,
    ];
}

impl Removals {
    pub(super) async fn connect(world: &Arc<World>) -> Result<Self> {
        Ok(Self {
            world: Arc::clone(world),
            client: Line::new(world, CLIENT).with_proxy().connect().await?,
            rewritten: Vec::new(),
        })
    }

    pub(super) async fn work(&mut self) {
        let mut dice = Dice::new(self.world.plan().seed, "removals");

        for number in 0..KEYS_MAX {
            sleep(dice.duration(THINK_MIN, 2 * THINK_MAX)).await;
            let key = format!("{KEY_PREFIX}{CLIENT}-{number}");
            let removal = Removal::ALL[dice.index(Removal::ALL.len())];
            self.world.count(FURTHER_KEYS, 1);

            let outcome = self.remove_and_write(&key, removal).await;

            // The `Debug` form of an error has an instant of the real clock, so no run would repeat.
            let outcome = outcome.map_err(|error| error.to_string());
            self.world.note(
                Place::Client(CLIENT),
                format_args!("{key} is written after {removal:?}: {outcome:?}"),
            );
            if outcome.is_ok() {
                self.rewritten.push((key, removal));
            }
        }
    }

    async fn remove_and_write(&self, key: &str, removal: Removal) -> Result<()> {
        let map = self.client.map(key.to_owned());
        let items = self.client.items_of(key.to_owned());
        match removal {
            Removal::Field => map.remove([MILK]).await.map(drop),
            Removal::Overwrite => map.set(MILK, "0").await.map(drop),
            Removal::Map => map.delete().await.map(drop),
            Removal::Range => items.delete_range(ItemRange::default()).await.map(drop),
            Removal::KeyOfMap | Removal::KeyOfValue => {
                self.client.delete_all(key.to_owned()).await.map(drop)
            }
        }?;

        match removal {
            Removal::Range => items.put(MILK, "1").await.map(drop),
            Removal::KeyOfValue => self.client.put(key.to_owned(), "1").await.map(drop),
            _ => map.add(MILK, 1).await.map(drop),
        }
    }

    /// Reads all keys after the end of all faults.
    pub(super) async fn end(self, reader: &Client<Line>) {
        let world = &self.world;
        let excuse = Limit::LateRemoval.when(!world.plan().has_steady_clocks());

        for (key, removal) in self.rewritten.iter().filter(|_| world.judges(NAME, excuse)) {
            let story = match has_write(reader, key.clone(), *removal).await {
                Ok(true) => continue,
                Ok(false) => format!("{key} lacks the write after {removal:?}"),
                Err(error) => format!("{key} cannot be read after all faults: {error}"),
            };
            world.violate(NAME, story);
        }
    }
}

async fn has_write(client: &Client<Line>, key: String, removal: Removal) -> Result<bool> {
    if removal == Removal::KeyOfValue {
        return Ok(!client.get(key).await?.values.is_empty());
    }
    if removal == Removal::Range {
        let page = client
            .items_of(key)
            .range_page(&ItemRange::default(), 1)
            .await?;
        return Ok(!page.items.is_empty());
    }

    let field = client.map(key).get(MILK).await?;
    Ok(field.is_some_and(|field| field.number == Some(1)))
}
