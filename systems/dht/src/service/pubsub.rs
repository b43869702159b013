//! Publish/subscribe and MONITOR on the client's core: the order of a publisher's messages, and the commands that a subscriber may use.

use super::runs;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::execution::monitoring::Monitored;
use dht_data::commands::request::Request;
use dht_data::commands::row::{Command, Handler, MAY_REPLICATE, NOSCRIPT, PUBSUB, READONLY, WRITE};
use dht_data::config::Limits;
use dht_data::keyspace::directory::TopicKind;
use dht_data::protocol::errors::Result;

/// Returns true, and blocks the session, if its next request could overtake an earlier message or write.
///
/// A message is sent by the core that executes its command, and the earlier requests may have run on others. A request that publishes
/// therefore waits for the replies to all earlier ones. It is not known in advance whether a script publishes, but a script that runs
/// on another core blocks its client's later requests anyway. So a script has to wait only if this core is holding back messages until
/// the log is durable, or if other shards have yet to acknowledge messages from this core.
#[inline(never)]
pub(super) fn postpone(session: &mut Session, command: &Command, engine: &Engine) -> bool {
    let (flags, may_run_script) = match &session.exec.multi {
        Some(multi) if command.name == "exec" => (multi.queued.flags, true),
        Some(_) => return false,
        None => (command.flags, matches!(command.handler, Handler::Script(_))),
    };
    let deliveries = &engine.publisher.deliveries;
    // Consecutive PUBLISH requests need not wait for each other. The previous one has already waited for all other requests, and its
    // message leaves this core first.
    let follows_publish = deliveries.accepts_pipelining()
        && command.has(PUBSUB)
        && command.has(MAY_REPLICATE)
        && session.last_command.is_some_and(|last| last.id == command.id);
    let could_overtake = (flags & PUBSUB != 0 && !follows_publish)
        || (may_run_script && (engine.publisher.holds_events(&engine.data) || !deliveries.is_idle()))
        // A run keeps the order of keyspace notifications by itself.
        || (flags & WRITE != 0 && !runs::can_include(command) && engine.holds_notifications());
    // A client may receive its own messages. Those messages must be delivered before the client's next request changes its
    // subscriptions or gets a reply.
    let may_receive = session.is_subscribed() || flags & (PUBSUB | NOSCRIPT) == PUBSUB | NOSCRIPT;
    let must_wait = (could_overtake && session.is_pipelining())
        || (may_receive && engine.publisher.has_ready_events(&engine.data));
    session.held.at_barrier |= must_wait;
    must_wait
}

/// Reports the changes of this core's subscriptions to all cores, each of which keeps a copy of the subscriber counts.
#[inline]
pub(super) fn announce_topics(clients: &mut Clients, engine: &mut Engine) {
    while let Some(change) = clients.take_topic_change() {
        engine.notifications().announce_topic(change);
    }
}

/// Executes MONITOR. As in Redis, a repeated MONITOR gets no reply.
pub(super) fn begin_monitoring(session: &mut Session, clients: &mut Clients) -> Result {
    if session.held.by_transaction {
        return Err("ERR MONITOR isn't allowed for DENY BLOCKING client".into());
    }
    if clients.add_subscription(session, TopicKind::Monitor, b"") {
        clients.reply(session, |reply| reply.ok());
    }
    Ok(())
}

/// Shows a request to the monitors, unless [its transaction does so](crate::execution::monitoring).
#[cold]
pub(super) fn monitor(session: &mut Session, request: &Request<'_>, engine: &mut Engine, limits: &Limits) {
    let source = session.info.address.to_string();
    match &mut session.exec.multi {
        Some(multi) if request.command.name == "exec" && !multi.has_failed => {
            let exec = Some((multi.database, request.words[0].into()));
            multi.queued.monitored = Some(Box::new(Monitored { source, exec }));
            multi.needs_transaction = true;
        }
        _ if matches!(request.command.handler, Handler::Script(_)) => {}
        _ => engine.notifications().monitor(request, &source, limits),
    }
}

/// Fails if a subscriber or a monitor must not use a command.
pub(super) fn check_subscriber(session: &Session, command: &Command) -> Result {
    let changes_subscriptions = command.has(PUBSUB) && command.has(NOSCRIPT);
    if session.is_in_subscriber_mode()
        && !changes_subscriptions
        && !["ping", "quit", "reset"].contains(&command.name)
    {
        let allowed = "(P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET";
        let name = command.name;
        return Err(format!("ERR Can't execute '{name}': only {allowed} are allowed in this context").into());
    }
    let uses_keys =
        command.has(READONLY | WRITE | MAY_REPLICATE) || matches!(command.handler, Handler::Script(_));
    if uses_keys && session.is_monitor() {
        return Err("ERR Replica can't interact with the keyspace".into());
    }
    Ok(())
}
