//! Operators that give rival orders through different nodes, and check that each confirmed one
//! holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dynamokv::AdminError;
use dynamokv::api::KeyspaceSettings;
use dynamokv::rpc::pb::{
    CountKeyspacesRequest, CreateTokenRequest, PutRequest, RevokeTokenRequest, SettingsResponse,
    TokensRequest,
};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::admin::{Admin, keyspace_in, may_hold};
use crate::dice::Dice;
use crate::kv::Kv;
use crate::limits::Limit;
use crate::phone::Phone;
use crate::plan::Fault;
use crate::run::FURTHER_KEYS;
use crate::world::World;

/// The operators, and what they were told.
pub(crate) struct Orders {
    world: Arc<World>,
    told: Mutex<Told>,
}

#[derive(Default, Clone)]
struct Told {
    /// For each keyspace whose creation was confirmed, its settings.
    created: BTreeMap<String, String>,
    /// For each operator, the values that its own setting of [`SHARED`] may have: the last
    /// confirmed one, and unconfirmed ones since.
    shared: [BTreeSet<Option<u64>>; RIVALS],
    /// The confirmed tokens in their order, each with whether its revocation is confirmed.
    tokens: Vec<(String, bool)>,
}

impl Orders {
    pub(crate) fn new(world: &Arc<World>) -> Self {
        let shared = std::array::from_fn(|_| [None].into());
        let told = Mutex::new(Told {
            shared,
            ..Told::default()
        });
        Self {
            world: Arc::clone(world),
            told,
        }
    }

    /// Gives orders for as long as the others work.
    pub(crate) async fn work(&self) {
        if !self.world.plan().has(Fault::Orders) {
            return std::future::pending().await;
        }
        tokio::join!(biased; self.operator(0), self.operator(1), self.operator(2), self.tenant());
    }

    async fn operator(&self, number: usize) {
        let mut dice = Dice::new(self.world.plan().seed, &format!("orders {number}"));
        loop {
            // All wake at the same moments and give the same kind of order, so that these collide.
            let now_ms = self.world.now().as_millis() as u64;
            sleep(Duration::from_millis(BEAT_MS - now_ms % BEAT_MS)).await;
            let beat = now_ms / BEAT_MS + 1;
            let Some(admin) = Admin::at(&self.world, dice.index(self.world.places())) else {
                continue;
            };
            match beat % 3 {
                0 => self.create(&admin, &format!("k{beat}"), number).await,
                1 => self.update(&admin, number, beat).await,
                _ => self.token(&admin, &mut dice).await,
            }
        }
    }

    async fn create(&self, admin: &Admin, keyspace: &str, number: usize) {
        let settings = format!("value-bytes-max={}", number + 1);
        let others = Admin::all(&self.world);
        let began = self.world.now();
        let answer = admin
            .order(&self.world, keyspace, &format!("create {settings}"))
            .await;
        let Some(answer) = self.confirmed(answer) else {
            return;
        };

        if let Some(rival) = self
            .told
            .lock()
            .created
            .insert(keyspace.to_owned(), settings.clone())
        {
            self.broken(format!(
                "{keyspace} was created twice: {rival}, and {settings}"
            ));
        }

        let ring = admin.parts.view().current.clone();
        let undisputed = self.world.knowing();
        for other in others {
            let id = other.parts.id();
            let has_it = ring.contains(id) && !answer.lacking.contains(&id.to_string());
            // Copies of a node share its id, and a removed one is not waited for.
            let is_in_doubt = !self.world.has_all_disks_since(began);
            let is_itself = undisputed.contains(&other.place)
                && !self.world.excuses(Limit::OldDisk, is_in_doubt);
            if has_it && is_itself && other.lasts(&self.world) && other.parts.is_ready() {
                self.expect(&other, keyspace, &settings).await;
            }
        }
    }

    async fn update(&self, admin: &Admin, number: usize, beat: u64) {
        if admin.keyspace(SHARED).await.is_none() {
            let _ = admin.order(&self.world, SHARED, "create").await;
        }

        // The call may be cancelled.
        let before = self.told.lock().shared[number].clone();
        self.told.lock().shared[number].insert(Some(beat));
        let answer = admin
            .order(
                &self.world,
                SHARED,
                &format!("update {}={beat}", FIELDS[number]),
            )
            .await;
        if answer.as_ref().is_err_and(|error| !may_hold(error)) {
            self.told.lock().shared[number].remove(&Some(beat));
        }
        let Some(answer) = self.confirmed(answer) else {
            return;
        };
        self.told.lock().shared[number] = [Some(beat)].into();

        let replaced = keyspace_in(&answer, SHARED).and_then(|setting| setting.replaced.as_deref());
        let found = field(replaced.unwrap_or_default(), number);
        if !before.contains(&found) {
            self.broken(format!(
                "an update found {} at {found:?}, not {before:?}",
                FIELDS[number]
            ));
        }
    }

    async fn token(&self, admin: &Admin, dice: &mut Dice) {
        let service = admin.parts.service();
        let count = self.told.lock().tokens.len();
        if count > 0 && dice.chance(500) {
            let at = dice.index(count);
            let id = self.told.lock().tokens[at].0.clone();
            if service
                .revoke_token(RevokeTokenRequest { id })
                .await
                .is_ok()
            {
                self.told.lock().tokens[at].1 = true;
                self.world.count("tokens revoked", 1);
            }
            return;
        }
        let request = CreateTokenRequest {
            name: "client".to_owned(),
            roles: vec!["read".to_owned()],
            valid_for_s: CENTURY_S,
            ..CreateTokenRequest::default()
        };
        if let Ok(created) = service.create_token(request).await {
            self.told.lock().tokens.push((created.id, false));
        }
    }

    /// Writes new keys to a keyspace with a quota.
    async fn tenant(&self) {
        let mut dice = Dice::new(self.world.plan().seed, "tenant");
        for key in 0..u64::MAX {
            sleep(dice.duration(Duration::ZERO, Duration::from_millis(2 * BEAT_MS))).await;
            let Some(admin) = Admin::at(&self.world, dice.index(self.world.places())) else {
                continue;
            };
            if admin.keyspace(TENANT).await.is_none() {
                let _ = admin
                    .order(&self.world, TENANT, &format!("create keys-max={QUOTA}"))
                    .await;
            } else {
                self.put(admin.place, key).await;
            }
        }
    }

    async fn put(&self, place: usize, key: u64) -> bool {
        self.world.count(FURTHER_KEYS, 1);
        let request = PutRequest {
            keyspace: TENANT.to_owned(),
            key: format!("tenant-{key}").into(),
            value: "v".into(),
            ..PutRequest::default()
        };
        Phone::new(Arc::clone(&self.world), CLIENT)
            .put(place, request)
            .await
            .is_ok()
    }

    /// Counts an outcome. Where nothing fails, no order is unknown, and no member lacks one.
    fn confirmed(&self, answer: Result<SettingsResponse, AdminError>) -> Option<SettingsResponse> {
        let (outcome, is_whole) = match &answer {
            Ok(answer) => ("orders confirmed", answer.lacking.is_empty()),
            Err(error) if may_hold(error) => ("orders unknown", false),
            Err(_) => ("orders refused", true),
        };
        self.world.count(outcome, 1);

        let is_calm = self
            .world
            .plan()
            .faults
            .keys()
            .all(|fault| HARMLESS.contains(fault));
        let excuse = Limit::UnconfirmedOrder.when(!is_whole && !is_calm);
        if self.world.judges(NAME, excuse) && !is_whole {
            let answer = answer.as_ref().map(|answer| &answer.lacking);
            self.broken(format!("an order has not reached all members: {answer:?}"));
        }
        answer.ok()
    }

    /// Checks every node after the end of all faults.
    pub(crate) async fn end(&self) {
        if !self.world.plan().has(Fault::Orders) {
            return;
        }
        let told = self.told.lock().clone();
        for admin in Admin::all(&self.world) {
            for (keyspace, settings) in &told.created {
                self.expect(&admin, keyspace, settings).await;
            }

            let shared = admin.keyspace(SHARED).await.unwrap_or_default().value;
            for (number, allowed) in told.shared.iter().enumerate() {
                if !allowed.contains(&field(&shared, number)) {
                    self.broken(format!(
                        "n{} has {shared:?}, but {} is one of {allowed:?}",
                        admin.place, FIELDS[number]
                    ));
                }
            }

            let tokens = admin
                .parts
                .service()
                .tokens(TokensRequest::default())
                .await
                .unwrap_or_default()
                .tokens;
            for (number, (id, is_revoked)) in told.tokens.iter().enumerate() {
                if !tokens
                    .iter()
                    .any(|token| token.id == *id && token.revoked >= *is_revoked)
                {
                    self.broken(format!(
                        "n{} lacks token {number}, or its revocation",
                        admin.place
                    ));
                }
            }
        }

        self.check_quota().await;
    }

    /// Each node comes to know the number of keys, and refuses a further one if that is the quota.
    async fn check_quota(&self) {
        let deadline = self.world.now() + COUNTING_MAX;
        let admins = Admin::all(&self.world);
        for admin in &admins {
            while let Some(shown) = admin.keyspace(TENANT).await {
                let stored = stored_keys(admin).await;
                if stored.is_some() && shown.keys == stored {
                    break;
                }
                if self.world.now() >= deadline {
                    return self.broken(format!(
                        "n{} counts {:?} keys of {stored:?}",
                        admin.place, shown.keys
                    ));
                }
                sleep(Duration::from_millis(BEAT_MS)).await;
            }
        }
        if let Some(admin) = admins.first()
            && stored_keys(admin).await >= Some(QUOTA)
        {
            // The estimate follows the reports a few rounds later.
            sleep(COUNTING_MAX / 4).await;
            if self.put(admin.place, u64::MAX).await {
                self.broken(format!("n{} takes a key beyond the quota", admin.place));
            }
            self.world.count("quotas reached", 1);
        }
    }

    async fn expect(&self, admin: &Admin, keyspace: &str, settings: &str) {
        let found = admin.keyspace(keyspace).await.map(|setting| setting.value);
        if found.as_deref() != Some(settings) {
            self.broken(format!(
                "n{} has {found:?} for {keyspace}, not {settings}",
                admin.place
            ));
        }
    }

    fn broken(&self, story: String) {
        self.world.violate(NAME, story);
    }
}

async fn stored_keys(admin: &Admin) -> Option<u64> {
    let mut keys = 0;
    let mut request = CountKeyspacesRequest::default();
    loop {
        let part = admin.parts.service().count_keyspaces(request).await.ok()?;
        keys += part
            .keyspaces
            .iter()
            .filter(|of| of.name == TENANT)
            .map(|of| of.keys)
            .sum::<u64>();
        if part.next.is_empty() {
            return Some(keys);
        }
        request = CountKeyspacesRequest { cursor: part.next };
    }
}

/// Returns the setting of an operator in a text.
fn field(text: &str, number: usize) -> Option<u64> {
    let settings: KeyspaceSettings = text.parse().ok()?;
    let quotas = [
        settings.keys_max,
        settings.bytes_max,
        settings.requests_per_second,
    ];
    quotas[number].map(Into::into)
}

const NAME: &str = "confirmed_orders_hold";
const RIVALS: usize = 3;
/// A keyspace of which each operator changes one setting.
const SHARED: &str = "shared";
const FIELDS: [&str; RIVALS] = ["keys-max", "bytes-max", "requests-per-second"];
const TENANT: &str = "tenant";
const QUOTA: u64 = 8;
const CLIENT: u32 = 985;
const BEAT_MS: u64 = 700;
const CENTURY_S: u64 = 36_500 * 24 * 3_600;
const COUNTING_MAX: Duration = Duration::from_secs(20);
/// Faults that keep no member from answering.
const HARMLESS: [Fault; 10] = [
    Fault::Watches,
    Fault::Crdts,
    Fault::Redis,
    Fault::Backups,
    Fault::Ranges,
    Fault::Orders,
    Fault::KeyspaceDrop,
    Fault::Registers,
    Fault::Expiry,
    Fault::Duplication,
];
