//! Runs the Redis commands that need no stored value, such as a script without a key.
//!
//! They run in the front end, once a node has *admitted* them: it has checked the role and the
//! quota of the caller in a [keyspace query](crate::keyspace_query).
//!
//! A *report* is such a query that names a refused command, so that operators learn of it. A
//! *program* is the commands of one request.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{Action, Failure, Get, Operation, Request};
use dynamokv_redis_core::{Answer, Change, Key, Program, Stamp};
use dynamokv_serve::Purpose;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::fault::Fault;
use crate::keyspace::{Keyspace, decode};
use crate::keyspace_query::{KeyspaceInfo, KeyspaceQuery, explain};
use crate::older_peers::is_our_refusal;
use crate::{about, heavy};

/// Longest delay of an error by its report.
const REPORT_WITHIN: Duration = Duration::from_millis(500);
/// Least interval between two reports of one command in one keyspace.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The recent reports of a port, by keyspace and command: when each was sent, and its answer.
pub(crate) type Reports = Mutex<BTreeMap<(String, String), (Instant, Option<KeyspaceInfo>)>>;

impl Keyspace<'_> {
    /// Sends a keyspace query, which needs the role `read` for some keys.
    pub(crate) async fn ask(&self, keyspace_query: KeyspaceQuery) -> Result<KeyspaceInfo, Fault> {
        let mut get = Get::default();
        get.program = program_of(keyspace_query);
        self.query_keyspace(get.into()).await
    }

    /// Checks that role, counts so many commands against the request quota, and returns fresh
    /// keyspace info.
    pub(crate) async fn admit(&self, commands: usize) -> Result<KeyspaceInfo, Fault> {
        self.ask(counting(commands)).await
    }

    /// As [`admit`](Self::admit), for one command that needs the role `write`.
    pub(crate) async fn admit_write(&self) -> Result<KeyspaceInfo, Fault> {
        let write = Action::Program(program_of(counting(1)));
        self.query_keyspace(write.into()).await
    }

    async fn query_keyspace(&self, operation: Operation) -> Result<KeyspaceInfo, Fault> {
        let request = Request::new(self.name, Bytes::new(), operation);
        let response = Box::pin(self.retry(request)).await?;
        Ok(decode(response.try_into()?)?)
    }

    /// Tells the operators that a command was refused, if a node answers soon.
    pub(crate) async fn report(&self, command: &str) -> Option<KeyspaceInfo> {
        let subject = (self.name.to_owned(), command.to_owned());
        let is_recent = |sent: &Instant| sent.elapsed() < REPORT_INTERVAL;
        if let Some((sent, keyspace_info)) = self.front.reports.lock().get(&subject)
            && is_recent(sent)
        {
            return keyspace_info.clone();
        }

        let keyspace_query = KeyspaceQuery {
            refused: command.to_owned(),
            ..KeyspaceQuery::default()
        };
        let answered = timeout(REPORT_WITHIN, self.ask(keyspace_query)).await;
        let keyspace_info = answered.ok().and_then(Result::ok);

        let mut reports = self.front.reports.lock();
        reports.retain(|_, (sent, _)| is_recent(sent));
        reports.insert(subject, (Instant::now(), keyspace_info.clone()));
        keyspace_info
    }

    /// Reports a command with several keys, and returns its error. That has the code `CROSSSLOT`,
    /// which client libraries raise instead of hiding it.
    pub(crate) async fn refuse_several(&self, command: &str) -> Fault {
        let keyspace_info = self.report(command).await.unwrap_or_default();
        let reason = explain(command, self.name, keyspace_info.is_unused);
        Fault::new(format!("CROSSSLOT {reason}"))
    }

    /// Runs a program that has no key, or the empty one, which never exists.
    pub(crate) async fn run_without_value(
        &self,
        name: Option<Bytes>,
        program: Program,
    ) -> Result<Answer, Fault> {
        self.admit(program.commands.len()).await?;

        // A stamp identifies the state of a key for `WATCH`. One with a version never ages, so this
        // key always counts as unchanged.
        let mut stamp = Stamp::default();
        stamp.version = 1;
        let context = about::context();
        let retry_timeout = self.front.config.timeout * 2;
        let slices = &self.front.slices;
        // `heavy::run` limits the work, and moves a long program off the threads that serve
        // clients.
        let ran = heavy::run(slices, self.name, retry_timeout, move |allowance, work| {
            let key = match &name {
                Some(name) => Key::new(name.clone(), None, context),
                None => Key::none(context),
            };
            program.run_within(key, Some(stamp), allowance, work)
        });

        match ran.await {
            Some(Ok((_, Change::Write { .. }))) => {
                Err(Failure::malformed("key: it is empty, but must have 1 byte to 64 KiB").into())
            }
            Some(Ok((answer, _))) => {
                // Nothing has changed, so a reply without room can still be refused.
                let mut charge = self.account.charge(Purpose::Reply);
                charge.reserve_now(answer.replies.iter().map(Bytes::len).sum())?;

                // A script has failed where Redis would have run it.
                if answer.replies.iter().any(|reply| is_our_refusal(reply)) {
                    self.report("eval").await;
                }
                Ok(answer)
            }
            Some(Err(exceeded)) => Err(Fault::new(format!("ERR {exceeded}"))),
            None => Err(Fault::not_applied(heavy::NO_LANE)),
        }
    }
}

fn program_of(mut keyspace_query: KeyspaceQuery) -> Bytes {
    keyspace_query.accepts_siblings = true;
    keyspace_query.into_program()
}

fn counting(commands: usize) -> KeyspaceQuery {
    KeyspaceQuery {
        commands: commands.try_into().unwrap_or(u32::MAX),
        ..KeyspaceQuery::default()
    }
}
