//! `dynamokv delete --all`: deletes all data of a key.
//!
//! Beside its value, a key can have items, or a counter, set or map. A plain delete leaves these
//! *remains*, and this file also words the advice about them.

use dynamokv_api::command;
use dynamokv_client::{Client, DataType};

use super::client::client;
use super::failure::{failed, in_keyspace};
use super::{crdt, printed};
use crate::args::{DeleteArgs, KeyBytes};
use crate::content::Content;
use crate::error::{Error, Result};
use crate::output::{Format, Screen, note};
use crate::view::crdt::{Answer, Answered};

pub(super) async fn delete(args: &DeleteArgs, screen: &Screen) -> Result<()> {
    let client = client(&args.connect, &args.quorum).await?;
    let key = &args.key.key;

    let deleted = client.delete_all(key.clone()).await;
    let deleted = deleted.map_err(|error| match failed(&client, &args.quorum, key, &error) {
        error @ Error::Unknown(_) => error.with_hint("retry the command to delete the rest"),
        error => error,
    })?;

    if deleted.degraded && screen.format == Format::Table {
        note(crdt::DEGRADED);
    }
    printed(screen.show(&Answered {
        keyspace: client.keyspace().to_owned(),
        key: Content::of(key.as_bytes()),
        answer: Answer::Removed(deleted.count),
        degraded: deleted.degraded,
    }))
}

/// Returns what a key is known to hold beside its value.
pub(super) async fn remains(client: &Client, key: &KeyBytes) -> Vec<DataType> {
    client.remains(key.clone()).await.unwrap_or_default()
}

/// Names the data that a delete has left, and the commands for it; `None` if there is none.
pub(super) fn advice(client: &Client, remains: &[DataType]) -> Option<String> {
    let sentence = |left: &DataType| match left {
        DataType::Crdt(kind) => {
            let delete = command!("dynamokv {} delete KEY", kind);
            format!("the {kind} is left: `{delete}` deletes it; ")
        }
        _ => "the items are left: `dynamokv delete KEY --items` deletes them; ".to_owned(),
    };
    let each: String = remains.iter().map(sentence).collect();
    let all = "`dynamokv delete KEY --all` deletes all data of the key";
    (!each.is_empty()).then(|| in_keyspace(client, &(each + all)))
}
