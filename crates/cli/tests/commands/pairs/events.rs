//! The things that can happen to data, each with the scenario that checks it.

use std::time::Instant;

use super::data::Data;
use super::doors::Call;
use super::trial::Trial;

axis! {
    /// What happens to a key.
    enum Event {
        /// A write is stored.
        Write = "Write" in "data-model.md#contexts",
        /// A read returns what was written.
        Read = "Read" in "data-model.md#replicas-and-quorums",
        /// A write that is sent again counts once, and undoes no later write.
        Retry = "Retry" in "../guides/retries.md",
        /// `delete_all`, or `DEL` in Redis, removes everything. The key can be written again.
        DeleteKey = "Delete the key" in "data-model.md#whole-keys",
        /// The calls of its own type remove one item, member or field, and then the rest.
        Remove = "Delete by type" in "data-model.md#crdts",
        /// A plain `delete` removes it.
        DeleteValue = "Plain delete" in "data-model.md#deletes",
        /// After `touch` or `expire`, the whole key expires. It can be written again.
        Expire = "Expire the key" in "data-model.md#ttl-and-expiry",
        /// A watch reports a write and a delete.
        Watch = "Watch" in "../guides/watching.md",
        /// A listing shows the key with its type, until it is deleted.
        List = "List" in "api.md#listing-keys",
        /// An export as JSON Lines or CSV brings it back, even if it is imported twice.
        ExportAndImport = "Export, import" in "../guides/backup.md#export-a-keyspace",
        /// A restore brings it back after its keyspace was dropped.
        Restore = "Restore" in "../guides/backup.md#restore-a-backup",
        /// A restore keeps later writes, and counts nothing twice after an import or an overwrite.
        Merge = "Restore `--merge`" in "../guides/backup.md#restore-modes",
        /// A restore undoes later writes and deletes. Like a later key, a later item stays.
        Overwrite = "Restore `--overwrite`" in "../guides/backup.md#restore-modes",
        /// `keyspace clear` removes it. The key can be written again.
        Clear = "Clear" in "keyspaces.md#dropping-or-clearing-a-keyspace",
        /// A full keyspace refuses a new key, and still serves reads and deletes.
        Quota = "Quota" in "keyspaces.md#quotas",
        /// The keyspace gets `--ttl`. What is written afterwards expires.
        SetTtl = "Set `--ttl`" in "keyspaces.md#settings",
        /// The keyspace gets `--crdt-ttl`. After its next write, a counter, set or map expires as a
        /// whole. Other data stays.
        SetCrdtTtl = "Set `--crdt-ttl`" in "keyspaces.md#settings",
        /// A command asks for `--kind last-writer`. The data stays readable.
        SetLastWriter = "Set `--kind last-writer`" in "keyspaces.md#settings",
        /// The keyspace gets `local` and `each-zone`. The data can still be read, written and deleted.
        SetQuorumNames = "Quorums by name" in "keyspaces.md#quorums-by-name",
        /// The keyspace gets `--non-exclusive-nx`. The data can still be read and written.
        SetNonExclusiveNx = "Set `--non-exclusive-nx`" in "../guides/redis.md#eventually-consistent-keyspaces",
        /// The keyspace gets its other settings, with limits that the data fits. The data can still
        /// be read and written.
        SetOthers = "Other settings" in "keyspaces.md#settings",
    }
}

const BACK_UP: &str = "backup create --to DIRECTORY/backups --keyspaces KEYSPACE";
const RESTORE: &str = "backup restore --from DIRECTORY/backups --keyspaces KEYSPACE --yes";
const CLEAR: &str = "keyspace clear KEYSPACE --yes";

impl Event {
    /// Runs the scenario. It begins with keys that have taken the writes 1 and 2.
    pub(crate) async fn happen(self, keys: &Trial<'_>) {
        match self {
            Self::Write => write(keys).await,
            Self::Read => keys.read_as(&[1, 2]).await,
            Self::Retry => retry(keys).await,
            Self::DeleteKey => delete(keys, Call::DeleteKey).await,
            Self::Remove => remove(keys).await,
            Self::DeleteValue => delete(keys, Call::DeleteValue).await,
            Self::Expire => expire(keys).await,
            Self::Watch => watch(keys).await,
            Self::List => list(keys).await,
            Self::ExportAndImport => export_and_import(keys).await,
            Self::Restore => restore(keys).await,
            Self::Merge => merge(keys).await,
            Self::Overwrite => overwrite(keys).await,
            Self::Clear => clear(keys).await,
            Self::Quota => quota(keys).await,
            Self::SetTtl => set_ttl(keys).await,
            Self::SetCrdtTtl => set_crdt_ttl(keys).await,
            Self::SetLastWriter => set_last_writer(keys).await,
            Self::SetQuorumNames => set_quorum_names(keys).await,
            Self::SetNonExclusiveNx => set_non_exclusive_nx(keys).await,
            Self::SetOthers => set_others(keys).await,
        }
    }
}

async fn write(keys: &Trial<'_>) {
    keys.call(Call::Write(4)).await;
    keys.hold(&[1, 2, 4]).await;
}

async fn retry(keys: &Trial<'_>) {
    let first_sent = Instant::now();
    keys.call(Call::Attempt(3, None)).await;
    keys.take(Call::Write(5)).await;

    keys.call(Call::Attempt(3, Some(first_sent))).await;
    keys.hold(&[1, 2, 3, 5]).await;
}

async fn delete(keys: &Trial<'_>, how: Call) {
    keys.call(how).await;
    begin_anew(keys).await;
}

async fn remove(keys: &Trial<'_>) {
    if keys.data.has_parts() {
        keys.call(Call::Remove(1)).await;
        keys.hold(&[2]).await;
    }
    delete(keys, Call::RemoveAll).await;
}

async fn expire(keys: &Trial<'_>) {
    keys.call(Call::Expire { seconds: 3_600 }).await;
    keys.hold(&[1, 2]).await;

    keys.call(Call::Expire { seconds: 1 }).await;
    keys.expire().await;
    begin_anew(keys).await;
}

async fn watch(keys: &Trial<'_>) {
    keys.each(async |key| {
        let mut watch = key.watch();
        key.await_state(&mut watch, &[1, 2]).await?;

        key.take(Call::Write(4)).await?;
        key.await_state(&mut watch, &[1, 2, 4]).await?;

        key.take(Call::DeleteKey).await?;
        key.await_state(&mut watch, &[]).await
    })
    .await;
}

async fn list(keys: &Trial<'_>) {
    keys.are_listed_as(keys.data.data_type().name()).await;
    keys.take(Call::DeleteKey).await;
    keys.are_listed_as("").await;
}

async fn export_and_import(keys: &Trial<'_>) {
    for file in ["DIRECTORY/rows.jsonl", "DIRECTORY/rows.csv"] {
        keys.operate(&format!("export -k KEYSPACE --to {file}"))
            .await;
        keys.operate(CLEAR).await;

        let import = format!("import -k KEYSPACE {file}");
        keys.operate(&import).await;
        keys.operate(&import).await;
    }
    go_on(keys).await;
}

async fn restore(keys: &Trial<'_>) {
    keys.operate(BACK_UP).await;
    keys.operate("keyspace drop KEYSPACE --yes").await;
    keys.operate(RESTORE).await;
    go_on(keys).await;
}

async fn merge(keys: &Trial<'_>) {
    let merge = format!("{RESTORE} --merge --revive-deleted");
    let overwrite = format!("{RESTORE} --overwrite");
    keys.operate(BACK_UP).await;
    keys.operate("export -k KEYSPACE --to DIRECTORY/rows.jsonl")
        .await;

    keys.take(Call::Write(4)).await;
    keys.operate(&merge).await;
    keys.hold(&[1, 2, 4]).await;

    for refill in ["import -k KEYSPACE DIRECTORY/rows.jsonl", &overwrite] {
        keys.operate(CLEAR).await;
        keys.operate(refill).await;
        keys.operate(&merge).await;
        keys.hold(&[1, 2]).await;
    }
}

async fn overwrite(keys: &Trial<'_>) {
    keys.operate(BACK_UP).await;
    keys.take(Call::DeleteKey).await;
    keys.take(Call::Write(5)).await;

    keys.operate(&format!("{RESTORE} --overwrite")).await;
    if keys.data == Data::Items {
        keys.hold(&[1, 2, 5]).await;
    } else {
        go_on(keys).await;
    }
}

async fn clear(keys: &Trial<'_>) {
    keys.operate(CLEAR).await;
    begin_anew(keys).await;
}

async fn quota(keys: &Trial<'_>) {
    keys.update("--keys-max 1 --bytes-max 1").await;
    keys.each(async |key| key.await_full_keyspace().await).await;

    keys.hold(&[1, 2]).await;
    keys.take(Call::DeleteKey).await;
    keys.hold(&[]).await;
}

async fn set_ttl(keys: &Trial<'_>) {
    keys.update("--ttl 1s").await;
    keys.hold(&[1, 2]).await;

    keys.take(Call::DeleteKey).await;
    keys.take(Call::Write(4)).await;
    keys.expire().await;
    keys.hold(&[]).await;
}

async fn set_crdt_ttl(keys: &Trial<'_>) {
    keys.update("--crdt-ttl 1s").await;
    keys.hold(&[1, 2]).await;
    keys.take(Call::Write(4)).await;

    if keys.data.is_crdt() {
        keys.expire().await;
        keys.hold(&[]).await;
    } else {
        keys.each(async |key| key.outlive_a_counter().await).await;
        keys.hold(&[1, 2, 4]).await;
    }
}

async fn set_last_writer(keys: &Trial<'_>) {
    keys.update("--last-writer").await;
    keys.hold(&[1, 2]).await;
}

async fn set_quorum_names(keys: &Trial<'_>) {
    keys.update("--read-quorum local --write-quorum local")
        .await;
    go_on(keys).await;

    keys.update("--write-quorum each-zone").await;
    keys.take(Call::DeleteKey).await;
    begin_anew(keys).await;
}

async fn set_non_exclusive_nx(keys: &Trial<'_>) {
    keys.update("--non-exclusive-nx").await;
    go_on(keys).await;
}

async fn set_others(keys: &Trial<'_>) {
    keys.update("--strict --non-atomic --value-bytes-max 20 --requests-per-second 10000")
        .await;
    if keys.data.settings() != "linearizable" {
        keys.update("--read-quorum 1 --write-quorum 3").await;
    }
    keys.update("--unset ttl").await;
    go_on(keys).await;
}

/// Checks that the keys are as at first, and that a write builds on that.
async fn go_on(keys: &Trial<'_>) {
    keys.hold(&[1, 2]).await;
    keys.take(Call::Write(4)).await;
    keys.hold(&[1, 2, 4]).await;
}

/// Checks that the keys are gone, and that a write brings nothing back.
async fn begin_anew(keys: &Trial<'_>) {
    keys.hold(&[]).await;
    keys.take(Call::Write(4)).await;
    keys.hold(&[4]).await;
}
