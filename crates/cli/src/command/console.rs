//! `dynamokv console` serves the web console from this machine. `dynamokv top` and `dynamokv
//! events` show some of the console's data in the terminal. The playground uses the helpers here
//! too.

use std::io::IsTerminal;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use dynamokv::StopSignal;
use dynamokv_client::Client;
use dynamokv_console::{Cluster, Console};
use dynamokv_http::{Limits, Server, key_routes};
use dynamokv_security::Token;
use tokio::net::TcpListener;

use super::{connected, now_ms, printed};
use crate::args::{ConsoleArgs, EventsArgs, PageArgs, TopArgs};
use crate::error::{Error, Result};
use crate::node::{Connect, NO_NODE};
use crate::output::{Screen, print_line};
use crate::view::{ShownEvents, ShownTop};

const PORT: u16 = 7080;
/// Pause between the two requests of `top`. The first one starts a count in the nodes, which a
/// small cluster finishes in this time.
const COUNT_TIME: Duration = Duration::from_millis(300);
/// Limit of a value that is written through the console. The nodes check their own limit.
const VALUE_BYTES_MAX: usize = 64 << 20;

pub(super) async fn top(args: &TopArgs, screen: &Screen) -> Result<()> {
    let cluster = cluster(&args.connect)?.with_timeout(args.connect.timeout());
    cluster.top().await?;
    tokio::time::sleep(COUNT_TIME).await;
    printed(screen.show(&ShownTop::new(cluster.top().await?, args.limit as usize)))
}

pub(super) async fn events(args: &EventsArgs, screen: &Screen) -> Result<()> {
    let cluster = cluster(&args.connect)?.with_timeout(args.connect.timeout());
    let mut all = cluster.events().await?;
    if let Some(since) = args.since {
        let first_ms = now_ms()?.saturating_sub(since.as_millis() as u64);
        all.events.retain(|event| event.time_ms >= first_ms);
    }
    printed(screen.show(&ShownEvents::from(all)))
}

pub(super) async fn console(args: &ConsoleArgs) -> Result<()> {
    let mut stop = stop_signal()?;
    let client = connected(&args.connect).await?;
    let cluster = cluster(&args.connect)?;
    let identity = cluster.identity().await?;
    let mut console = of_client(cluster, client);
    let mut fragment = String::new();
    // Other users of this machine reach the port too, so the console acts with the caller's
    // identity only for a browser that has the secret from the printed address.
    if let Some(identity) = identity {
        let secret = Token::create(0).map_err(failed)?;
        fragment = format!("#secret={}", secret.secret());
        console = console.acting_as(identity, secret.secret().to_owned());
    }
    let _server = open(console, listen(&args.page).await?, &args.page, &fragment)?;
    stop.received().await.map_err(failed)
}

pub(super) fn cluster(connect: &Connect) -> Result<Cluster> {
    Ok(Cluster::new(connect.nodes().cloned(), connect.security()?))
}

pub(super) fn of_client(cluster: Cluster, client: Client) -> Console {
    let limits = Limits {
        value_bytes_max: VALUE_BYTES_MAX,
        ..Limits::default()
    };
    Console::new(cluster, key_routes(Arc::new(client), limits))
}

pub(super) async fn listen(args: &PageArgs) -> Result<TcpListener> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let port = args.port.unwrap_or(PORT);
    let bound = match bind(port).await {
        Err(_) if args.port.is_none() => bind(0).await,
        bound => bound,
    };
    bound.map_err(|error| {
        Error::io(format!("port {port}"))(error).with_hint("name another with --port")
    })
}

/// Serves the console, prints its address, and shows it to a person at a terminal.
pub(super) fn open(
    console: Console,
    listener: TcpListener,
    args: &PageArgs,
    fragment: &str,
) -> Result<Server> {
    let server = console
        .serve(listener, Arc::default())
        .map_err(Error::io("the console"))?;
    let address = format!("http://{}/{fragment}", server.address());
    print_line(&format!(
        "the console is at {address}\npress Ctrl-C to stop"
    ));
    // An address with a secret is not passed to the browser, since every user of the machine can
    // read the arguments of a program.
    if !args.no_browser && fragment.is_empty() && std::io::stdout().is_terminal() {
        let mut opener = Command::new(if cfg!(target_os = "macos") {
            "open"
        } else {
            "xdg-open"
        });
        opener
            .arg(address)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        // Without a desktop, the address is enough.
        std::thread::spawn(move || opener.status());
    }
    Ok(server)
}

pub(super) fn stop_signal() -> Result<StopSignal> {
    StopSignal::new().map_err(failed)
}

pub(super) fn failed(error: impl ToString) -> Error {
    Error::Failed(error.to_string())
}

impl From<dynamokv_console::Error> for Error {
    fn from(error: dynamokv_console::Error) -> Self {
        use dynamokv_console::Error as Cause;
        match error {
            Cause::Unreachable(message) => Self::NotDone(message).with_hint(NO_NODE),
            Cause::Unsupported => failed("the address is that of a gateway or a standalone node")
                .with_hint("name a node of the cluster with --node"),
            error => Self::Refused(error.to_string()),
        }
    }
}
