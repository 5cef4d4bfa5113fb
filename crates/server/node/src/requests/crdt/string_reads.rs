//! Serves the reads of strings in a Redis pipeline as one batch, in keyspaces with siblings. Each
//! comes as a *program*: the Redis commands for one key.
//!
//! A program finds what a `GET` by itself would: the counter of its key, whose bytes hold the
//! string, or else the plain value. The key's *lifetime*, the item with its expiry, is read too.
//! The answer has a *stamp*, which identifies the state of counter and value, and by which the
//! pipeline keeps its reads in order.

use std::sync::Arc;

use bytes::Bytes;
use dynamokv_api::crdt::Kind;
use dynamokv_api::{Attempt, KeyspaceSettings};
use dynamokv_coordinator::{Degrade, Error, GetReply, GetRequest};
use dynamokv_redis::reads_string;
use dynamokv_redis_core::{Entry, Program};
use dynamokv_storage::crdt::LIFETIME_SORT;
use dynamokv_storage::{ObjectKey, visible_values};
use futures_util::StreamExt;
use futures_util::future::join_all;

use super::CrdtRequest;
use super::read::Purpose;
use crate::objects::{ProgramCall, ProgramReply};
use crate::registers::programs::{Input, Runner};
use crate::requests::data_path::DataPath;
use crate::requests::{ordinary, programs};

/// Returns the reply to each call. A program with any other command is refused.
pub(in crate::requests) async fn run(
    core: &DataPath,
    calls: &[(KeyspaceSettings, ProgramCall)],
) -> Vec<Result<ProgramReply, Error>> {
    let mut reads = Vec::with_capacity(2 * calls.len());
    let mut begun = Vec::with_capacity(calls.len());
    for (keyspace, call) in calls {
        begun.push(StringRead::begin(core, keyspace, call, &mut reads).await);
    }

    core.prefetch(reads.iter().map(|read| &read.key)).await;
    let mut replies = vec![Err(Error::Interrupted); reads.len()];
    let mut running = core
        .coordinator
        .read_all(reads.into_iter(), Degrade::IfInformed);
    while let Some((at, reply)) = running.next().await {
        replies[at] = reply;
    }

    // Each program that has begun has two replies in a row: its counter, then its lifetime.
    let mut replies = replies.into_iter();
    let mut next = || replies.next().unwrap_or(Err(Error::Interrupted));
    let finished = begun.into_iter().map(|read| {
        let read = read.map(|read| Box::pin(read.finish(next(), next())));
        async { read?.await }
    });
    join_all(finished).await
}

/// A program that waits for the items of its key.
struct StringRead<'a> {
    request: CrdtRequest<'a>,
    call: &'a ProgramCall,
    program: Program,
    counter: ObjectKey,
}

impl<'a> StringRead<'a> {
    /// Adds the reads of the counter and of the lifetime to a batch, unless it fails.
    async fn begin(
        core: &'a DataPath,
        keyspace: &'a KeyspaceSettings,
        call: &'a ProgramCall,
        reads: &mut Vec<GetRequest>,
    ) -> Result<Self, Error> {
        let program = programs::decode(core, call).await?;
        if !program.commands.iter().all(reads_string) {
            return Err(programs::keeps_siblings(core, call.key.keyspace()));
        }

        let key = call.key.clone();
        let r = call.options.quorum;
        let request = CrdtRequest::new(core, keyspace, key, Attempt::default(), call.options, r);
        let counter = request.key_of(Kind::Counter, &Bytes::new())?;
        let keys = [counter.clone(), call.key.with_sort(LIFETIME_SORT)?];
        let options = request.read_options(1)?;
        reads.extend(keys.map(|key| GetRequest { key, options }));

        Ok(Self {
            request,
            call,
            program,
            counter,
        })
    }

    async fn finish(
        self,
        counter: Result<GetReply, Error>,
        lifetime: Result<GetReply, Error>,
    ) -> Result<ProgramReply, Error> {
        let mut request = self.request;
        let core = request.core;
        let key = &self.call.key;

        request.hear_lifetime(lifetime, Purpose::Answer).await?;
        let seen = request.interpret(self.counter, counter, Purpose::Answer)?;
        let mut stamp = programs::stamp(core, self.call, &seen.state);
        let mut string = request.element(&seen)?.and_then(|counter| {
            let number = counter.number.map(|number| number.to_string().into());
            counter.bytes.or(number)
        });

        if string.is_none() {
            if seen.owner.is_some() {
                Box::pin(request.check_kind(Kind::Counter, Purpose::Answer, false)).await?;
            }

            let plain = GetRequest {
                key: key.clone(),
                options: request.read_options(1)?,
            };
            let plain = ordinary::read_visible(core, request.keyspace, plain, Degrade::IfInformed);
            let plain = Box::pin(plain).await?.state;
            string = match visible_values(&plain)[..] {
                [] => None,
                [value] => value.body.clone(),
                _ => return Err(programs::keeps_siblings(core, key.keyspace())),
            };

            let of_plain = programs::stamp(core, self.call, &plain);
            stamp.version ^= of_plain.version;
            stamp.exists = of_plain.exists;
        }

        let found = Input {
            entry: string.map(|string| Entry::new(string, None, None)),
            stamp: Some(stamp),
            shared: None,
        };
        let runner = Runner::new(&core.registers, *request.keyspace);
        let ran = runner.run(&core.registers, Arc::new(self.program), key, found);
        let (answer, _) = ran.await?;
        Ok(ProgramReply {
            answer,
            by: core.me,
        })
    }
}
