//! An order runs to its end and has its audit event, whatever its caller does.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dynamokv_rpc::pb::{self, admin_client::AdminClient};
use dynamokv_rpc::{ServerBuilder, ServerConfig};
use dynamokv_testkit::setting_changes;
use parking_lot::Mutex;

use crate::fakes::FakeAdmin;
use crate::running::{Running, in_time};

/// The audit log of all tests of this program.
static LOG: LazyLock<Mutex<Vec<u8>>> = LazyLock::new(|| {
    let log = tracing_subscriber::fmt().with_env_filter("dynamokv::audit=info");
    log.with_ansi(false).with_writer(|| Writer).init();
    Mutex::default()
});

struct Writer;

impl std::io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOG.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

async fn logged(text: &str) {
    in_time(async {
        while !String::from_utf8_lossy(&LOG.lock()).contains(text) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

/// Orders the drop of a keyspace, and cancels the call while the order is in progress.
async fn cancelled_drop(keyspace: &str) -> (Running, Arc<FakeAdmin>) {
    LazyLock::force(&LOG);
    let fake = Arc::new(FakeAdmin::default());
    let server = ServerBuilder::new(ServerConfig::default()).admin(Arc::clone(&fake));
    let server = Running::start(server).await;
    let mut client = AdminClient::new(server.channel());
    let request = setting_changes(&[(&format!("keyspace/{keyspace}"), Some("drop"))]);
    tokio::select! {
        answer = client.change_settings(request) => panic!("{answer:?}"),
        () = fake.begun.notified() => {}
    }
    // The server has seen the cancellation when it answers a later call of the connection.
    for _ in 0..2 {
        client.status(pb::StatusRequest {}).await.unwrap();
    }
    (server, fake)
}

#[tokio::test]
async fn an_order_is_finished_and_recorded_after_its_caller_has_cancelled() {
    let (_server, fake) = cancelled_drop("carts").await;
    fake.go_on.notify_one();
    logged(r#"ChangeSettings" subject="keyspace/carts" change="drop" outcome="done""#).await;
}

#[tokio::test]
async fn an_order_ends_with_its_server_and_is_recorded_as_unknown() {
    let (server, _fake) = cancelled_drop("stock").await;
    server.kill().await;
    logged(r#"subject="keyspace/stock" change="drop" outcome="unknown"#).await;
}
