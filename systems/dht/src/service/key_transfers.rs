//! Sends the keys of a blocked MIGRATE (`commands/migrate.rs`) to the other server, and ends the client's wait.

use super::submission::submit;
use crate::clients::Clients;
use crate::execution::engine::Engine;
use crate::execution::transaction::Transaction;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::commands::request::{self, Request};
use dht_data::commands::table::{COMMANDS, id_of};
use dht_data::keyspace::waiters::{KeyTransfer, Waiter};
use dht_data::protocol::errors::shown_up_to;
use dht_data::protocol::reply::{ReplyFormat, ReplyTo};
use machine::{ConnId, Dial, Input, Instant};
use state::Slot;
use std::collections::BTreeMap;
use std::sync::Arc;

const MIGRATE_END: usize = id_of("migrate-end");
/// The other server's replies are single lines of at most this many bytes.
const REPLY_BYTES_MAX: usize = 4096;
/// The timeout applies to each reply. It is extended by the time that sending all keys takes at this rate, in bytes per second.
const RATE_MIN: f64 = 1e6;
/// While the arrangement changes or clients are paused, the end of a transfer is tried again this often.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
const IO_ERROR: &str = "IOERR error or timeout reading to target instance";

/// The transfers of this core's clients, by their connections to the other servers.
#[derive(Debug, Default)]
pub(super) struct KeyTransfers(BTreeMap<ConnId, RunningTransfer>);

#[derive(Debug)]
pub(super) struct RunningTransfer {
    client: ConnId,
    waiter: Arc<Waiter>,
    /// The transfer ends at this time at the latest.
    deadline: Instant,
    /// For each reply so far, whether it reports success.
    replies: Vec<bool>,
    error: Option<String>,
}

impl KeyTransfers {
    pub(super) fn owns(&self, link: ConnId) -> bool {
        self.0.contains_key(&link)
    }

    pub(super) fn begin(&mut self, client: ConnId, waiter: Arc<Waiter>, cx: &mut impl DhtContext) {
        let mut progress =
            RunningTransfer { client, waiter, deadline: cx.now(), replies: Vec::new(), error: None };
        progress.extend_deadline(cx.now());
        let KeyTransfer { target, requests, .. } = progress.transfer();
        let link = cx.dial(Dial { to: target.clone(), from: None, tls: None, by: progress.deadline });
        cx.write_blob(link, requests.clone());
        self.0.insert(link, progress);
        self.schedule(cx);
    }

    /// Returns whether the transfer has become due to end.
    pub(super) fn on_bytes(&mut self, link: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) -> bool {
        let progress = self.0.get_mut(&link).expect("the caller has found the transfer");
        if progress.read_replies(input) && !progress.is_complete() {
            progress.extend_deadline(cx.now());
            return false;
        }
        self.close(link, cx);
        true
    }

    /// Closes the connection of a transfer, which makes the transfer due to end.
    pub(super) fn close(&mut self, link: ConnId, cx: &mut impl DhtContext) {
        self.0.entry(link).and_modify(|progress| progress.deadline = cx.now());
        cx.abort(link);
    }

    /// Removes the transfers that may end now, and closes their connections. The caller must [`end`] each.
    pub(super) fn take_due(
        &mut self,
        clients: &Clients,
        engine: &Engine,
        cx: &mut impl DhtContext,
    ) -> Vec<RunningTransfer> {
        if !self.0.is_empty() && (engine.rearrangement.is_in_progress() || clients.pause.is_some()) {
            cx.set_timer(Timer::KeyTransfers.id(), RETRY_INTERVAL);
            return Vec::new();
        }
        let (links, due): (Vec<_>, _) =
            self.0.extract_if(.., |_, progress| progress.deadline <= cx.now()).unzip();
        links.into_iter().for_each(|link| cx.abort(link));
        self.schedule(cx);
        due
    }

    fn schedule(&self, cx: &mut impl DhtContext) {
        let deadline = self.0.values().map(|progress| progress.deadline).min();
        cx.set_timer_at(Timer::KeyTransfers.id(), deadline);
    }
}

impl RunningTransfer {
    fn transfer(&self) -> &KeyTransfer {
        self.waiter.condition.transfer().expect("the waiter has a transfer")
    }

    fn is_complete(&self) -> bool {
        self.replies.len() == self.transfer().preamble_replies + self.transfer().keys.len()
    }

    fn extend_deadline(&mut self, now: Instant) {
        let KeyTransfer { timeout, requests, .. } = self.transfer();
        let allowed = timeout.saturating_add(Duration::from_secs_f64(requests.len() as f64 / RATE_MIN));
        self.deadline =
            Instant::from_nanos(now.nanos().saturating_add(allowed.as_nanos().min(u64::MAX.into()) as u64));
    }

    /// Returns false if the other server does not speak the protocol.
    fn read_replies(&mut self, input: &mut Input<'_>) -> bool {
        while !self.is_complete() {
            let Some(end) = input.bytes().iter().position(|byte| *byte == b'\n') else { break };
            match input.bytes()[..end].trim_ascii_end() {
                b"+OK" => self.replies.push(true),
                [b'-', text @ ..] => {
                    self.replies.push(false);
                    let text = shown_up_to(REPLY_BYTES_MAX, text);
                    self.error.get_or_insert(format!("ERR Target instance replied with error: {text}"));
                }
                _ => return false,
            }
            input.consume(end + 1);
        }
        input.bytes().len() <= REPLY_BYTES_MAX
    }

    /// Returns the name of each watched key, with its expiry if the key is to be deleted.
    fn outcomes(&self) -> Vec<(&[u8], String)> {
        let transfer = self.transfer();
        let (preamble, of_keys) = self.replies.split_at(transfer.preamble_replies.min(self.replies.len()));
        // If SELECT has failed, the keys are in a wrong database.
        let is_stored = |index| !preamble.contains(&false) && of_keys.get(index) == Some(&true);
        let watched = transfer.keys.iter().enumerate().filter(|_| transfer.watcher.is_some());
        watched
            .map(|(index, (name, expiry_ms))| {
                (&name[..], if is_stored(index) { expiry_ms.to_string() } else { String::new() })
            })
            .collect()
    }
}

/// Returns false if the wait has ended already, for example because the client has gone. The keys then stay on both servers.
pub(super) fn end(
    progress: &RunningTransfer,
    clients: &mut Clients,
    engine: &mut Engine,
    cx: &mut impl DhtContext,
) -> bool {
    let command = &COMMANDS[MIGRATE_END];
    let watcher = (progress.transfer().watcher.unwrap_or(0) as i64).to_string();
    let outcomes = progress.outcomes();
    let session = if progress.waiter.token.take() { clients.take(progress.client) } else { None };
    let Some(mut session) = session else {
        request::for_each(&progress.waiter.request, |request| {
            let reply_to = ReplyTo { format: ReplyFormat::Silent, ..request.reply_to };
            for (key, _) in &outcomes {
                let words = &[b"", watcher.as_bytes(), b"", key, b""];
                let slot = Slot::of(key);
                engine.forward(&Request { command, words, slot, reply_to, ..*request });
            }
        });
        return false;
    };
    clients.end_wait(&mut session, false, cx);
    let error = progress.error.as_deref().unwrap_or(if progress.is_complete() { "" } else { IO_ERROR });
    let pairs = outcomes.iter().flat_map(|(key, expiry)| [*key, expiry.as_bytes()]);
    let words: Vec<&[u8]> = [b"", watcher.as_bytes(), error.as_bytes()].into_iter().chain(pairs).collect();
    request::for_each(&progress.waiter.request, |request| {
        let reply_to = session.reserve_reply_as(request.reply_to.format);
        let Some((first_key, _)) = outcomes.first() else {
            return clients.complete_reply(&mut session, reply_to, |reply| {
                reply.ok();
                if error.is_empty() { Ok(()) } else { Err(error.to_owned().into()) }
            });
        };
        let request = Request { command, words: &words, slot: Slot::of(first_key), reply_to, ..*request };
        let router = engine.router(session.port.store());
        submit(&mut session, Transaction::for_command(&request, cx.core(), router), engine);
    });
    clients.release(session, cx);
    true
}
