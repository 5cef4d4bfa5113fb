//! The main loop of a Redis connection: runs its requests, and answers them in their order.
//!
//! Commands on one key pass through the [window](crate::window), a queue of *steps*. A step is
//! consecutive commands on the same key, sent as one *program*, and a *round* runs several steps
//! together. Any other request runs when all before it are answered.
//!
//! A connection is *in doubt* after a command with an unknown outcome. That command may still take
//! effect, so the commands that were sent behind it are refused. The *backlog* is what the client
//! has sent during a [stall](crate::stall) of this process.
//! A stall is a time in which the process did not run. An `Arrival` tells whether one has come
//! since a request arrived; the request is then *late*.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::Reason;
use dynamokv_redis_core::{Command, Group, Received, Reply};
use dynamokv_serve::Connection;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, timeout};

use crate::client::Client;
use crate::crdt::reads_string;
use crate::fault::Fault;
use crate::link::Link;
use crate::parsed_command::{ParsedCommand, Verb};
use crate::several::Named;
use crate::stall::{Arrival, Backlog};
use crate::step::{State, Step, length};
use crate::transaction::Transaction;
use crate::window::Window;

/// The number of steps whose memory an idle connection keeps.
const IDLE_STEPS: usize = 4;
/// Longest time for which replies wait for those of the commands behind them.
const DELAY_MAX: Duration = Duration::from_millis(20);
/// A pipeline has ended once its client has sent nothing for this time.
const SILENCE: Duration = Duration::from_millis(50);
/// Longest wait for the end of a pipeline whose client keeps sending.
const PIPELINE_MAX: Duration = Duration::from_secs(1);

struct Pipeline<'a, S> {
    client: Client<'a>,
    link: Link<S>,
    window: Window,
    /// A request that was read, and did not belong to the commands before it.
    ahead: Option<Result<ParsedCommand, Reply>>,
    /// Whether no further request is read.
    has_ended: bool,
    /// Whether requests are refused, since one before them may still take effect.
    is_in_doubt: bool,
    /// The arrival of the requests behind the next one, which began to arrive during a stall.
    next_arrival: Option<Arrival>,
    /// Until then, the first bytes that arrive count as sent during the last stall.
    backlog_until: Option<Instant>,
}

/// Serves a connection until its client leaves or the server stops.
pub(crate) async fn serve(client: Client<'_>, link: Link<impl Connection>) -> io::Result<()> {
    let session = client.session;
    let mut stopping = pin!(session.stopping());
    let mut pipeline = Pipeline {
        client,
        link,
        window: Window::new(),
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
            // `true`: replies are sent during the wait.
            has_more = pipeline.link.receive(true) => if has_more? { false } else { break },
        };

        session.slot().set_busy(true);
        // A backlog must not run as usual: its client may have given up on its writes.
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
    /// Returns the next complete request, or the error that is its reply.
    fn next(&mut self) -> Option<Result<ParsedCommand, Reply>> {
        if self.ahead.is_some() || self.has_ended {
            return self.ahead.take();
        }
        let received = self.link.next(self.client.request_bytes_max())?;
        let parsed = match received {
            // A page in a browser can send lines to any port of its machine.
            Received::Words(words) if is_http(&words[0]) => {
                self.has_ended = true;
                Err(Reply::error(
                    "ERR this port speaks the Redis protocol, not HTTP",
                ))
            }
            Received::Words(words) => ParsedCommand::parse(words),
            Received::TooLong(error) => Err(error),
            Received::Malformed(error) => {
                self.has_ended = true;
                Err(error)
            }
        };
        self.client.listed.count_command();
        self.has_ended |= matches!(parsed, Ok(ParsedCommand::Own(Verb::Quit, _)));
        Some(parsed)
    }

    /// Runs and answers all complete requests that were read so far.
    async fn run_arrived(&mut self) -> io::Result<()> {
        let mut sent = Instant::now();
        loop {
            self.fill_window();
            if !self.window.steps.is_empty() {
                self.advance_window().await;
            } else if let Some(parsed) = self.ahead.take() {
                self.run(parsed).await;
            } else {
                break;
            }
            if let Some(arrival) = self.next_arrival.take() {
                self.client.arrival = arrival;
            }

            // Many commands never wait, and a long pipeline of them would keep the thread.
            consume_budget().await;

            // After a stall, no reply is sent merely because it is due. What the client sent on
            // seeing a refusal could not be told from its backlog.
            let is_due = sent.elapsed() > DELAY_MAX && !self.has_stalled();
            if !self.is_in_doubt && (self.link.is_crowded() || is_due) {
                self.link.send_some().await?;
                sent = Instant::now();
            }
        }
        self.window.steps.shrink_to(IDLE_STEPS);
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

    /// Runs and answers a request. Returns the length of its reply, unless it has failed.
    async fn run(&mut self, parsed: Result<ParsedCommand, Reply>) -> Option<usize> {
        let parsed = match parsed {
            // A transaction must still begin and end, or its rest could run outside of one.
            Ok(ParsedCommand::Own(Verb::Multi | Verb::Discard | Verb::Quit | Verb::Reset, _)) => {
                parsed
            }
            Ok(ParsedCommand::Own(Verb::Exec, _)) if self.is_in_doubt => {
                self.client.transaction = None;
                self.client.watch = None;
                Err(behind_unknown())
            }
            _ if self.is_in_doubt => Err(behind_unknown()),
            _ => parsed,
        };
        let result = {
            let taken = pin!(self.client.take(parsed));
            self.link.send_during(taken, !self.is_in_doubt).await
        };
        self.reply(result.as_ref());
        result.ok().map(|reply| reply.len())
    }

    /// Returns whether a command may enter the window, and share a program with its neighbours.
    fn can_share(&self, command: &Command) -> bool {
        // Each script has a limit of work of its own.
        command.spec().group != Group::Scripts
            && self.client.transaction.is_none()
            && !self.is_in_doubt
            // With siblings, only the reads of strings can run as programs.
            && (!self.client.database.may_keep_siblings() || reads_string(command))
            && matches!(Named::of(command.keys()), Named::One(_))
    }

    /// Moves the commands that have arrived into the window, up to a request that must wait.
    fn fill_window(&mut self) {
        // The steps so far may have been sent, and take no further command.
        let closed = self.window.steps.len();
        let capacity = self.window.capacity();
        loop {
            let command = match self.next() {
                Some(Ok(ParsedCommand::Keys(command))) if self.can_share(&command) => command,
                other => {
                    self.ahead = other;
                    return;
                }
            };

            let steps = &mut self.window.steps;
            let open = steps.range_mut(closed..).next_back();
            if let Some(step) = open.filter(|step| step.can_take(&command)) {
                step.push(command);
            } else if steps.len() < capacity {
                steps.push_back(Step::new(command, self.client.protocol));
            } else {
                self.ahead = Some(Ok(ParsedCommand::Keys(command)));
                return;
            }
        }
    }

    /// Runs a round or the first step, and answers the steps that are done.
    async fn advance_window(&mut self) {
        let overlaps_writes = self.client.front.config.overlaps_writes;
        let has_run =
            self.window.may_run_round(overlaps_writes) && Box::pin(self.run_round()).await;
        if !has_run && self.window.should_announce() {
            Box::pin(self.announce()).await;
        }
        if !has_run && let Some(step) = self.window.steps.pop_front() {
            self.run_alone(step).await;
        }

        while self.window.steps.front().is_some_and(Step::is_done)
            && let Some(step) = self.window.steps.pop_front()
            && let State::Done(result) = step.state
        {
            self.reply_to_all(step.program.commands.len(), result);
        }
    }

    /// Returns whether a round has run.
    async fn run_round(&mut self) -> bool {
        let client = &self.client;
        if self.is_in_doubt || client.arrival.is_late() || !client.database.is_confirmed() {
            return false;
        }
        let Some(access) = client.granted_access() else {
            return false;
        };

        let keyspace = client.keyspace(&access);
        let round = pin!(self.window.run_round(&keyspace));
        self.link.send_during(round, true).await
    }

    /// Tells the store which keys the window will write soon, which makes creating them quicker.
    async fn announce(&mut self) {
        let client = &self.client;
        if !self.is_in_doubt
            && !client.arrival.is_late()
            && let Some(access) = client.granted_access()
        {
            let keyspace = client.keyspace(&access);
            let announced = pin!(self.window.announce(&keyspace));
            self.link.send_during(announced, true).await;
        }
    }

    /// Runs one step outside a round, and answers it.
    async fn run_alone(&mut self, step: Step) {
        let mut program = step.program;
        if self.is_in_doubt || self.client.database.may_keep_siblings() {
            return self.run_each(program.commands).await;
        }
        program.is_pipeline = program.commands.len() > 1;

        let answered = match self.client.access().await {
            Ok(access) => {
                let keyspace = self.client.keyspace(&access);
                self.link
                    .send_during(pin!(keyspace.run(&step.key, &program)), true)
                    .await
            }
            Err(fault) => Err(fault),
        };
        if step.is_write {
            self.window.creates_keys = answered.as_ref().is_ok_and(|answer| answer.is_new_key);
        }
        match &answered {
            Ok(answer) => self.window.width.record_success(1, length(&answer.replies)),
            Err(fault) if program.is_pipeline && fault.may_spare_some() => {
                return self.run_each(program.commands).await;
            }
            // The keyspace was created with siblings since the connection has asked.
            Err(fault) if !fault.is_unknown() && fault.reason() == Some(Reason::KeyspaceKind) => {
                return self.run_each(program.commands).await;
            }
            Err(_) => {}
        }
        self.reply_to_all(program.commands.len(), answered.map(|it| it.replies));
    }

    /// Runs and answers commands one at a time, so that each has its own outcome.
    async fn run_each(&mut self, commands: Vec<Command>) {
        for command in commands {
            let length = Box::pin(self.run(Ok(ParsedCommand::Keys(command)))).await;

            // The sizes of replies decide how many steps a round takes. With siblings, a step that
            // runs alone comes here, so its size is recorded here.
            if let Some(bytes) = length.filter(|_| self.client.database.may_keep_siblings()) {
                self.window.width.record_success(1, bytes);
            }
        }
    }

    fn reply_to_all(&mut self, commands: usize, result: Result<Vec<Bytes>, Fault>) {
        match result {
            Ok(replies) => replies.iter().for_each(|reply| self.link.push(reply)),
            Err(fault) => (0..commands).for_each(|_| self.reply(Err(&fault))),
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

    /// Answers all that the client has sent up to the end of a stall, and refuses its writes.
    /// `awaited_until` is the `backlog_until` of an earlier stall.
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

/// Returns whether the first word of a line shows an HTTP request.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}
