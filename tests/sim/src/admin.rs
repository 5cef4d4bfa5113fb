//! An operator's calls to the node at a place.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::api::KeyspaceSettings;
use dynamokv::rpc::pb::{
    ChangeSettingsRequest, ClusterSetting, SettingChange, SettingsRequest, SettingsResponse,
};
use dynamokv::{AdminError, Parts};
use tokio::time::timeout;

use crate::network::Place;
use crate::run::GAUGING;
use crate::world::World;

/// Waits for a call to a node, or until that node ends, which would break its connection.
pub(crate) async fn answer_of<T>(
    world: &World,
    node: &Arc<Parts>,
    call: impl Future<Output = Result<T, AdminError>>,
) -> Result<T, AdminError> {
    let is_at = |place| {
        world.host(place, |host| {
            host.parts().is_some_and(|now| Arc::ptr_eq(now, node))
        })
    };

    let mut call = pin!(call);
    while (0..world.places()).any(is_at) {
        if let Ok(answer) = timeout(GAUGING, &mut call).await {
            return answer;
        }
    }
    Err(AdminError::Unknown("the node has ended".to_owned()))
}

/// One life of a node.
pub(crate) struct Admin {
    pub(crate) place: usize,
    pub(crate) parts: Arc<Parts>,
}

impl Admin {
    /// The node at a place, if it would answer.
    pub(crate) fn at(world: &World, place: usize) -> Option<Self> {
        let parts = world.host(place, |host| {
            host.parts().filter(|_| !host.is_suspended()).cloned()
        })?;
        Some(Self { place, parts })
    }

    /// All nodes that would answer.
    pub(crate) fn all(world: &World) -> Vec<Self> {
        world
            .running()
            .into_iter()
            .filter_map(|place| Self::at(world, place))
            .collect()
    }

    /// Whether this life of the node has not ended.
    pub(crate) fn lasts(&self, world: &World) -> bool {
        world.host(self.place, |host| {
            host.parts()
                .is_some_and(|now| Arc::ptr_eq(now, &self.parts))
        })
    }

    /// Changes a setting.
    pub(crate) async fn set(
        &self,
        world: &World,
        name: &str,
        value: &str,
    ) -> Result<SettingsResponse, AdminError> {
        let change = SettingChange {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let request = ChangeSettingsRequest {
            changes: vec![change],
            ..ChangeSettingsRequest::default()
        };
        let service = self.parts.service();
        let answer = answer_of(world, &self.parts, service.change_settings(request)).await;
        let outcome = answer.as_ref().map(|answer| &answer.lacking);
        world.note(
            Place::Node(self.place),
            format_args!("{name}={value}: {outcome:?}"),
        );
        answer
    }

    /// Gives an order for a keyspace.
    pub(crate) async fn order(
        &self,
        world: &World,
        keyspace: &str,
        value: &str,
    ) -> Result<SettingsResponse, AdminError> {
        self.set(world, &KeyspaceSettings::name_of(keyspace), value)
            .await
    }

    /// What the node has of a keyspace.
    pub(crate) async fn keyspace(&self, keyspace: &str) -> Option<ClusterSetting> {
        let answer = self
            .parts
            .service()
            .settings(SettingsRequest::default())
            .await;
        keyspace_in(&answer.ok()?, keyspace).cloned()
    }
}

pub(crate) fn keyspace_in<'a>(
    answer: &'a SettingsResponse,
    keyspace: &str,
) -> Option<&'a ClusterSetting> {
    let mut settings = answer.settings.iter();
    settings.find(|setting| KeyspaceSettings::keyspace_of(&setting.name) == Some(keyspace))
}

/// Whether an order that failed in this way may take effect.
pub(crate) fn may_hold(error: &AdminError) -> bool {
    matches!(error, AdminError::Unknown(_) | AdminError::Failed(_))
}

/// Orders a keyspace before the faults begin. Returns whether it has opened in time.
pub(crate) async fn create(world: &World, keyspace: &str, settings: &str) -> bool {
    let deadline = world.now() + CREATION_MAX;
    while world.now() < deadline {
        if let Some(admin) = Admin::at(world, 0) {
            match admin.keyspace(keyspace).await {
                Some(setting) if setting.value == settings => return true,
                Some(_) => {}
                None => drop(admin.order(world, keyspace, settings).await),
            }
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    false
}

pub(crate) const CREATION_MAX: Duration = Duration::from_secs(60);
