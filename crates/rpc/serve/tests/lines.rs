//! A line protocol gets limits, identities and a clean stop from the server.
#![allow(clippy::unwrap_used)]

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use dynamokv_security::{Caller, Guard, Need, Role, TlsMode, Token, TokenRecord, Tokens};
use dynamokv_serve::{
    Codec, Connection, Limit, Listener, PauseDetector, Running, Server, Session, TOKEN_HEADER,
};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream, Lines, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep};

/// A request is `SECONDS [TOKEN]`. It needs the role `write`, works for that time, and returns the
/// name of its caller.
struct Work {
    limit: Limit,
    refuses_late: bool,
}

impl Codec for Work {
    const TOO_MANY_CONNECTIONS: &'static [u8] = b"full\n";

    fn refuses_late_writes(&self) -> bool {
        self.refuses_late
    }

    async fn serve(&self, stream: impl Connection, session: Session) -> io::Result<()> {
        let mut lines = BufReader::new(stream).lines();
        loop {
            let line = tokio::select! {
                () = session.stopping() => None,
                line = lines.next_line() => line?,
            };
            let Some(line) = line else { return Ok(()) };
            let answer = self.answer(&line, &session).await + "\n";
            lines.get_mut().write_all(answer.as_bytes()).await?;
        }
    }
}

impl Work {
    async fn answer(&self, line: &str, session: &Session) -> String {
        if session.arrival().check().is_err() {
            return "late".to_owned();
        }

        let mut words = line.split(' ');
        let seconds = words.next().unwrap().parse().unwrap();
        let token = words.next().map(|token| format!("Bearer {token}"));
        let header = |name| token.as_deref().filter(|_| name == TOKEN_HEADER);
        let access = match session.authorize(Need::Role(Role::Write), header) {
            Ok(access) => access,
            Err(refusal) => return refusal.report("work", None).await.message,
        };
        let _permit = match self.limit.admit(1) {
            Ok(permit) => permit,
            Err(overloaded) => return overloaded.to_string(),
        };
        sleep(Duration::from_secs(seconds)).await;
        let name = access.identity().map_or("anyone", |caller| caller.name());
        name.to_owned()
    }
}

/// Connections in memory, so that paused time advances only when all data was read.
struct Pipes(UnboundedReceiver<DuplexStream>);

impl Listener for Pipes {
    type Connection = DuplexStream;

    async fn accept(&mut self) -> io::Result<DuplexStream> {
        let pipe = self.0.recv().await;
        pipe.ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    fn caller(_: &DuplexStream) -> Caller {
        let caller = Caller::at(Some(SocketAddr::from(([127, 0, 0, 1], 1))));
        caller.set_encrypted(None);
        caller
    }
}

struct Port {
    pipes: UnboundedSender<DuplexStream>,
    running: Running,
}

impl Port {
    fn open(server: Server, requests_max: usize) -> Self {
        Self::open_with(server, requests_max, false)
    }

    fn open_with(server: Server, requests_max: usize, refuses_late: bool) -> Self {
        let (pipes, accepted) = unbounded_channel();
        let work = Work {
            limit: Limit::new(requests_max, "requests are in progress"),
            refuses_late,
        };
        let running = Running::spawn(|stop| server.serve(Pipes(accepted), work, stop));
        Self { pipes, running }
    }

    fn connect(&self) -> Client {
        let (client, server) = duplex(1_024);
        self.pipes.send(server).unwrap();
        Client(BufReader::new(client).lines())
    }
}

struct Client(Lines<BufReader<DuplexStream>>);

impl Client {
    /// Sends a request, and waits until the server has done what it can do at once.
    async fn send(&mut self, line: &str) {
        let line = format!("{line}\n");
        self.0.get_mut().write_all(line.as_bytes()).await.unwrap();
        sleep(Duration::from_millis(1)).await;
    }

    /// Returns `None` if the server has closed the connection.
    async fn answer(&mut self) -> Option<String> {
        self.0.next_line().await.unwrap()
    }

    async fn ask(&mut self, line: &str) -> String {
        self.send(line).await;
        self.answer().await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn callers_are_checked_and_repeated_failures_are_delayed() {
    let [shop, reader, unknown] = [(); 3].map(|()| Token::create(7).unwrap());
    let record = |token: &Token, identity: &str| TokenRecord {
        id: token.id(),
        identity: identity.parse().unwrap(),
        expires_s: 9_999_999_999,
        hash: Some(token.hash()),
    };
    let tokens: Arc<Tokens> = Arc::default();
    tokens.replace(7, [record(&shop, "shop write"), record(&reader, "r read")]);
    let guard = Guard {
        clients: TlsMode::Required,
        tokens: Some(tokens),
        ..Guard::default()
    };
    let port = Port::open(Server::new(1).guard(Arc::new(guard)), 1);
    let mut client = port.connect();
    assert!(client.ask("0").await.contains("no valid identity"));
    let mut with = async |token: &Token| {
        let began = Instant::now();
        let answer = client.ask(&format!("0 {}", token.secret())).await;
        (answer, began.elapsed() >= Duration::from_millis(200))
    };
    assert_eq!(with(&shop).await, ("shop".to_owned(), false));
    assert_eq!(with(&reader).await.0, "r does not have the role `write`");
    for failures in 1..=20 {
        let expected = ("the token is unknown".to_owned(), failures == 20);
        assert_eq!(with(&unknown).await, expected, "{failures}");
    }
    assert_eq!(with(&shop).await, ("shop".to_owned(), false));
}

#[tokio::test(start_paused = true)]
async fn requests_above_the_limit_are_refused() {
    let port = Port::open(Server::new(2), 1);
    let mut first = port.connect();
    let mut second = port.connect();
    first.send("1").await;
    let refused = second.ask("0").await;
    assert!(refused.starts_with("overloaded: 1 requests"), "{refused}");
    assert_eq!(first.answer().await.unwrap(), "anyone");
    assert_eq!(second.ask("0").await, "anyone");
}

#[tokio::test(start_paused = true)]
async fn only_an_idle_connection_is_closed_for_a_new_one() {
    let server = Server::new(1);
    let connections = server.connections();
    let port = Port::open(server, 1);
    let mut first = port.connect();
    sleep(Duration::from_secs(9)).await;
    // Longer than a ping, so it counts as traffic.
    assert_eq!(first.ask(&"0".repeat(20)).await, "anyone");
    sleep(Duration::from_secs(9)).await;
    assert_eq!(port.connect().answer().await.unwrap(), "full");
    assert_eq!(connections.usage().refused, 1);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(port.connect().ask("0").await, "anyone");
    assert_eq!(first.answer().await, None);
}

#[tokio::test(start_paused = true)]
async fn silent_connections_do_not_displace_one_with_an_identity() {
    // As a gateway, which leaves the check of a token to the nodes.
    let guard = Guard {
        clients: TlsMode::Required,
        ..Guard::default()
    };
    let port = Port::open(Server::new(2).guard(Arc::new(guard)), 1);
    let mut pooled = port.connect();
    assert_eq!(pooled.ask("0 token").await, "anyone");
    sleep(Duration::from_secs(60)).await;

    let mut silent = port.connect();
    assert_eq!(port.connect().answer().await.unwrap(), "full");
    sleep(Duration::from_secs(2)).await;
    assert_eq!(port.connect().ask("0 token").await, "anyone");
    assert_eq!(silent.answer().await, None);
    assert_eq!(pooled.ask("0 token").await, "anyone");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_waited_during_a_pause_is_not_read() {
    let pauses = PauseDetector::default();
    let seconds = Arc::new(AtomicU64::new(0));
    let start = Instant::now();
    let clock = Arc::clone(&seconds);
    pauses.set_clock(Arc::new(move || {
        start + Duration::from_secs(clock.load(Relaxed))
    }));
    let server = Server::new(1).close_after_pauses(Some(Arc::new(pauses)));
    let port = Port::open(server, 1);
    let mut client = port.connect();
    assert_eq!(client.ask("0").await, "anyone");
    seconds.store(1, Relaxed);
    client.send("0").await;
    assert_eq!(client.answer().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_codec_that_refuses_late_writes_keeps_its_connections_through_a_short_pause() {
    for (seconds, late, stays_open) in [
        (1, Some("late"), true),
        (5, Some("late"), false),
        (31, None, false),
    ] {
        let pauses = Arc::new(PauseDetector::default());
        let ahead = Arc::new(AtomicU64::new(0));
        let clock = Arc::clone(&ahead);
        pauses.set_clock(Arc::new(move || {
            Instant::now() + Duration::from_secs(clock.load(Relaxed))
        }));
        let server = Server::new(4).close_after_pauses(Some(Arc::clone(&pauses)));
        let mut noticed = pauses.subscribe();
        tokio::spawn(async move { pauses.run().await });

        let port = Port::open_with(server, 1, true);
        let [mut busy, mut idle] = [(); 2].map(|()| port.connect());
        assert_eq!(idle.ask("0").await, "anyone");
        ahead.store(seconds, Relaxed);
        busy.send("0").await;
        assert_eq!(busy.answer().await.as_deref(), late, "{seconds} s");

        // The next heartbeat finds the pause. This connection may have been made during it.
        noticed.changed().await.unwrap();
        let mut waiting = port.connect();
        waiting.send("0").await;
        assert_eq!(waiting.answer().await.as_deref(), late, "{seconds} s");

        sleep(Duration::from_millis(110)).await;
        for client in [&mut busy, &mut idle, &mut waiting] {
            match stays_open {
                true => assert_eq!(client.ask("0").await, "anyone"),
                false => assert_eq!(client.answer().await, None, "{seconds} s"),
            }
        }
        assert_eq!(port.connect().ask("0").await, "anyone");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_for_requests_until_the_grace_time_ends() {
    let grace = Duration::from_secs(5);
    for (work, answer, took) in [("2", Some("anyone"), 1), ("60", None, 5)] {
        let mut port = Port::open(Server::new(2), 1);
        let mut idle = port.connect();
        let mut busy = port.connect();
        busy.send(work).await;
        let began = Instant::now();
        port.running.stop(grace).await;
        assert_eq!(began.elapsed().as_secs(), took, "{work}");
        assert_eq!(busy.answer().await.as_deref(), answer);
        assert_eq!(idle.answer().await, None);
        assert!(port.pipes.is_closed());
        // A second stop has nothing to wait for.
        port.running.stop(grace).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_server_closes_its_connections() {
    let port = Port::open(Server::new(1), 1);
    let mut client = port.connect();
    client.send("60").await;
    drop(port);
    assert_eq!(client.answer().await, None);
}
