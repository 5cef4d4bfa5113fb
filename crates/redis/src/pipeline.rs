//! Runs the requests of a connection, each after the one before it has taken effect.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_redis_core::{Command, Group, Program, Received, Reply};
use dynamokv_serve::Connection;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, timeout};

use crate::client::Client;
use crate::fault::Fault;
use crate::link::Link;
use crate::order::{Order, Verb};
use crate::several::Named;
use crate::stall::{Arrival, Backlog};
use crate::transaction::Transaction;

/// Commands that follow each other on one key share a program, up to these limits.
const SHARED_MAX: usize = 256;
const SHARED_BYTES_MAX: usize = 64 << 10;
/// Replies wait so long for those of the commands behind them.
const DELAY_MAX: Duration = Duration::from_millis(20);
/// A pipeline has ended when its client is silent for so long, or at the latest after the second.
const SILENCE: Duration = Duration::from_millis(50);
const PIPELINE_MAX: Duration = Duration::from_secs(1);

struct Pipeline<'a, S> {
    client: Client<'a>,
    link: Link<S>,
    /// A request that was read, and did not belong to the commands before it.
    ahead: Option<Result<Order, Reply>>,
    /// Whether no further request is read.
    has_ended: bool,
    /// Whether requests are refused, since one before them may still take effect.
    is_in_doubt: bool,
    /// The arrival of the requests behind the next one, which began to arrive during a stall.
    next_arrival: Option<Arrival>,
    /// Until then, the first bytes that arrive count as sent during the last stall.
    backlog_until: Option<Instant>,
}

pub(crate) async fn serve(client: Client<'_>, link: Link<impl Connection>) -> io::Result<()> {
    let session = client.session;
    let mut stopping = pin!(session.stopping());
    let mut pipeline = Pipeline {
        client,
        link,
        ahead: None,
        has_ended: false,
        is_in_doubt: false,
        next_arrival: None,
        backlog_until: None,
    };
    let mut stalled = Box::pin(pipeline.latest_arrival().stalled());
    while !pipeline.has_ended {
        let was_woken_by_stall = tokio::select! {
            biased;
            () = &mut stopping => break,
            () = &mut stalled => true,
            has_more = pipeline.link.receive(true) => if has_more? { false } else { break },
        };

        session.slot().set_busy(true);
        let backlog_until = pipeline.backlog_until.take();
        let is_backlog = was_woken_by_stall
            || pipeline.has_stalled()
            || backlog_until.is_some_and(|until| Instant::now() < until);
        if !is_backlog {
            pipeline.run_arrived().await?;
        }
        if pipeline.is_in_doubt {
            Box::pin(pipeline.refuse_rest()).await?;
        }
        if is_backlog || pipeline.has_stalled() {
            Box::pin(pipeline.catch_up(backlog_until)).await?;
            stalled = Box::pin(pipeline.latest_arrival().stalled());
        }
        session.slot().set_busy(false);
    }
    pipeline.link.close().await
}

impl<S: Connection> Pipeline<'_, S> {
    fn next(&mut self) -> Option<Result<Order, Reply>> {
        if self.ahead.is_some() || self.has_ended {
            return self.ahead.take();
        }
        let received = self.link.next(self.client.request_bytes_max())?;
        let order = match received {
            // A page in a browser can send lines to any port of its machine.
            Received::Words(words) if is_http(&words[0]) => {
                self.has_ended = true;
                Err(Reply::error(
                    "ERR this port speaks the Redis protocol, not HTTP",
                ))
            }
            Received::Words(words) => Order::parse(words),
            Received::TooLong(error) => Err(error),
            Received::Malformed(error) => {
                self.has_ended = true;
                Err(error)
            }
        };
        self.client.listed.count_command();
        self.has_ended |= matches!(order, Ok(Order::Own(Verb::Quit, _)));
        Some(order)
    }

    async fn run_arrived(&mut self) -> io::Result<()> {
        let mut sent = Instant::now();
        while let Some(order) = self.next() {
            match order {
                Ok(Order::Keys(first)) if self.can_share(&first) => self.run_shared(first).await,
                order => self.run(order).await,
            }
            if let Some(arrival) = self.next_arrival.take() {
                self.client.arrival = arrival;
            }

            // Many commands never wait, and a long pipeline of them would keep the thread.
            consume_budget().await;

            // What a client sent on seeing a refusal could not be told from its backlog.
            let is_due = sent.elapsed() > DELAY_MAX && !self.has_stalled();
            if !self.is_in_doubt && (self.link.is_crowded() || is_due) {
                self.link.send_some().await?;
                sent = Instant::now();
            }
        }
        self.make_room().await;
        Ok(())
    }

    /// Waits for the memory of the open transaction and of the request that is arriving.
    async fn make_room(&mut self) {
        let transaction = self.client.transaction.as_mut();
        let queued = transaction.as_deref().map_or(0, Transaction::bytes);
        if let Err(error) = self.link.make_room(queued, !self.is_in_doubt).await
            && let Some(transaction) = transaction
        {
            transaction.refuse(error);
        }
    }

    async fn run(&mut self, order: Result<Order, Reply>) {
        let order = match order {
            // A transaction must still begin and end, or its rest could run outside of one.
            Ok(Order::Own(Verb::Multi | Verb::Discard | Verb::Quit | Verb::Reset, _)) => order,
            Ok(Order::Own(Verb::Exec, _)) if self.is_in_doubt => {
                self.client.transaction = None;
                self.client.watch = None;
                Err(behind_unknown())
            }
            _ if self.is_in_doubt => Err(behind_unknown()),
            _ => order,
        };
        let result = {
            let taken = pin!(self.client.take(order));
            self.link.send_during(taken, !self.is_in_doubt).await
        };
        self.reply(result.as_ref());
    }

    fn can_share(&self, command: &Command) -> bool {
        // Each script has a limit of work of its own.
        command.spec().group != Group::Scripts
            && self.client.transaction.is_none()
            && !self.is_in_doubt
            && !self.client.database.may_keep_siblings()
            && matches!(Named::of(command.keys()), Named::One(_))
    }

    /// Runs a command, and with it those that have arrived behind it for the same key and role.
    async fn run_shared(&mut self, first: Command) {
        let length = |command: &Command| command.words().iter().map(Bytes::len).sum::<usize>();
        let key = first.keys().next().cloned().unwrap_or_default();
        let is_write = first.spec().is_write;
        let mut bytes = length(&first);
        let mut program = Program::new(vec![first], self.client.protocol);
        while program.commands.len() < SHARED_MAX {
            match self.next() {
                Some(Ok(Order::Keys(next)))
                    if self.can_share(&next)
                        && (next.keys().next(), next.spec().is_write) == (Some(&key), is_write)
                        && bytes + length(&next) <= SHARED_BYTES_MAX =>
                {
                    bytes += length(&next);
                    program.commands.push(next);
                }
                other => {
                    self.ahead = other;
                    break;
                }
            }
        }
        program.is_pipeline = program.commands.len() > 1;

        let answered = match self.client.access().await {
            Ok(access) => {
                let keyspace = self.client.keyspace(&access);
                self.link
                    .send_during(pin!(keyspace.run(&key, &program)), true)
                    .await
            }
            Err(fault) => Err(fault),
        };
        match answered {
            Ok(answer) => answer
                .replies
                .iter()
                .for_each(|reply| self.link.push(reply)),
            Err(fault) if program.is_pipeline && fault.may_spare_some() => {
                for command in program.commands {
                    Box::pin(self.run(Ok(Order::Keys(command)))).await;
                }
            }
            Err(fault) => (0..program.commands.len()).for_each(|_| self.reply(Err(&fault))),
        }
    }

    fn reply(&mut self, result: Result<&Bytes, &Fault>) {
        match result {
            Ok(reply) => self.link.push(reply),
            Err(fault) => {
                self.is_in_doubt |= fault.is_unknown();
                self.link.push(&fault.reply().encoded(self.client.protocol));
            }
        }
    }

    /// Returns the arrival of the bytes that are read next.
    fn latest_arrival(&self) -> &Arrival {
        self.next_arrival.as_ref().unwrap_or(&self.client.arrival)
    }

    fn has_stalled(&self) -> bool {
        self.latest_arrival().is_late()
    }

    /// Answers all that the client has sent up to the end of a stall, without its writes.
    /// `awaited_until` is what an earlier stall has left.
    async fn catch_up(&mut self, awaited_until: Option<Instant>) -> io::Result<()> {
        self.client.session.slot().account().record_progress();
        self.client.arrival.set_late();
        self.next_arrival = None;
        let period = self.client.arrival.period().renewed().await;

        let mut backlog = Backlog::of(&self.link);
        let mut is_read = false;
        while !is_read && !self.has_ended {
            is_read = backlog.read(&mut self.link).await?;
            self.run_arrived().await?;
            self.link.send_some().await?;
        }

        let timeout = self.client.front.config.timeout;
        self.backlog_until = backlog.awaited_until(awaited_until, period.last_pause(), timeout);
        self.is_in_doubt = false;
        match self.link.is_within_request() {
            true => self.next_arrival = Some(Arrival::within(period)),
            false => self.client.arrival = Arrival::within(period),
        }
        Ok(())
    }

    /// Refuses what is still on its way. The replies are held back meanwhile, so the client has sent
    /// all of it without knowing of the doubt.
    async fn refuse_rest(&mut self) -> io::Result<()> {
        let began = Instant::now();
        while !self.has_ended {
            match timeout(SILENCE, self.link.receive(false)).await {
                Ok(has_more) => self.has_ended = !has_more?,
                Err(_) if self.link.is_within_request() => {}
                Err(_) => break,
            }
            self.run_arrived().await?;
            if self.has_stalled() {
                // The doubt ends with the backlog.
                return Ok(());
            }

            // The rest of a pipeline that is still arriving could not be told from a new command.
            self.has_ended |= began.elapsed() >= PIPELINE_MAX || self.link.is_full();
        }
        self.is_in_doubt = false;
        Ok(())
    }
}

fn behind_unknown() -> Reply {
    Reply::error("NOTAPPLIED the outcome of an earlier command of this pipeline is unknown")
}

fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}
