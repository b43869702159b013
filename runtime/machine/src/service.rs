//! What a user of the runtime writes: one core's share of a service, as a state machine.

use crate::blob::Blob;
use crate::blob_store::BlobEvent;
use crate::context::Context;
use crate::event::{ChildEvent, DisconnectReason, LinkEvent, Listening, Opened, Recovered, StorageEvent};
use crate::id::{ChildId, ConnId, CoreId, ListenerId, NodeId, Peer, TimerId};
use crate::input::Input;
use crate::message::{Archived, Message};
use crate::metrics::Metrics;
use crate::parcel::Parcel;
use crate::reply_queue::Ticket;
use crate::time::Instant;
use crate::timing::EventTiming;
use core::any::type_name;
use std::net::IpAddr;

/// One core's share of a service.
///
/// Every core has one value of this type. The runtime calls it with one event at a time; it changes its own state, requests
/// I/O through the [`Context`], and returns. It never waits, and shares nothing with other cores but messages. So the same
/// code runs on real cores and in a seeded simulation.
///
/// Only [`start`](Self::start) and [`on_bytes`](Self::on_bytes) have to be written. Most other methods do nothing by default;
/// those that can only be called after a request of the service's own, such as a timer, panic with their name.
#[allow(unused_variables, reason = "the names are for who writes these methods")]
pub trait Service: Sized + 'static {
    /// What the service is configured with, the same on every core.
    type Config;
    /// What its cores send to each other; `()` when they send nothing. Its declaration is marked `#[ringwise::message]`.
    type Message: Message;

    /// Whether the cores of a node need causal delivery, which adds two guarantees:
    ///
    /// - Everything that a core sends in a turn is published at one moment, before the turn's writes to connections.
    /// - A core receives all that was published for it before it handles anything that was sent, or arrived, later.
    ///
    /// So no message or client can overtake a message that it may depend on. The cost is that a core may wait briefly for
    /// another core to finish publishing.
    const CAUSAL_DELIVERY: bool = false;

    /// Whether a core with many busy clients may sleep for up to 150 µs without being woken, to handle their input together.
    ///
    /// That saves CPU time where requests are cheap, and adds that delay at each core that a request visits. A runtime that spins
    /// before it sleeps never does it.
    const COALESCE_WAKEUPS: bool = false;

    /// Makes this core's share. What is requested here, such as a listener, begins at once; only records can not be appended
    /// before [`on_ready`](Self::on_ready).
    fn start(config: &Self::Config, cx: &mut impl Context<Message = Self::Message>) -> Self;

    /// What was stored before the last end, piece by piece: after `start`, before everything else.
    fn on_recover(&mut self, stored: Recovered<'_>) {
        missing::<Self>("on_recover", "there is data from before the last end");
    }

    /// All that was stored has been recovered. Once, before every other event.
    fn on_ready(&mut self, cx: &mut impl Context<Message = Self::Message>) {}

    /// A connection is open: accepted, dialled, or a child's pipe.
    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = Self::Message>) {}

    /// Bytes have arrived. What is not [consumed](Input::consume) comes again with the next ones.
    fn on_bytes(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl Context<Message = Self::Message>,
    );

    /// These bytes have arrived on several connections and are about to be brought one after another: a service that knows
    /// which memory they will touch can fetch it here. It changes nothing, and what is seen here may never be brought.
    #[inline]
    fn prefetch(&self, coming: &[&[u8]]) {}

    /// There is room again on a connection on which [`writable_bytes`](Context::writable_bytes) was 0.
    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = Self::Message>) {}

    /// The other side will send nothing more but still reads. By default the connection is closed, once all that was written
    /// has been sent. A service whose answers come later, from another core, a timer or the disk, would lose those: it closes
    /// after the last one, as [`Replies`](crate::Replies) do.
    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Self::Message>) {
        cx.close(conn);
    }

    /// A connection is gone, or could not be made; its id will not be used again. Not called for those that the service has
    /// closed itself.
    fn on_close(
        &mut self,
        conn: ConnId,
        reason: DisconnectReason,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
    }

    /// A message of another core, or of this one. Those of one sender arrive in the order in which it sent them. The message is an
    /// `&Archived<Message>`: read where it arrived.
    fn on_message(
        &mut self,
        from: Peer,
        message: &Archived<Self::Message>,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        missing::<Self>("on_message", "it sends messages");
    }

    /// The same for a message that was sent [with a blob](Context::send_with_blob).
    fn on_message_with_blob(
        &mut self,
        from: Peer,
        message: &Archived<Self::Message>,
        blob: Blob,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        missing::<Self>("on_message_with_blob", "it sends messages with a blob");
    }

    /// Another core, or this one, has [sent a parcel](Context::send_parcel).
    fn on_parcel(&mut self, from: CoreId, parcel: Parcel, cx: &mut impl Context<Message = Self::Message>) {
        missing::<Self>("on_parcel", "it sends parcels");
    }

    /// The last call of a turn, before its messages and writes leave. A service that gathers work for other cores sends it here.
    #[inline]
    fn on_turn_end(&mut self, cx: &mut impl Context<Message = Self::Message>) {}

    /// A link to another node came up or went down.
    fn on_link(&mut self, node: NodeId, link: LinkEvent, cx: &mut impl Context<Message = Self::Message>) {}

    /// A timer is due.
    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = Self::Message>) {
        missing::<Self>("on_timer", "it sets timers");
    }

    /// Records or a snapshot are durable, or cannot be.
    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = Self::Message>) {
        missing::<Self>("on_storage", "it appends records");
    }

    /// What came of a request of the [blob store](Context::blob_store).
    fn on_blob_store(&mut self, event: BlobEvent, cx: &mut impl Context<Message = Self::Message>) {
        missing::<Self>("on_blob_store", "it uses the blob store");
    }

    /// A child process started, could not, or ended. Its output comes by connections.
    fn on_child(
        &mut self,
        child: ChildId,
        event: ChildEvent,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        missing::<Self>("on_child", "it starts child processes");
    }

    /// A listener accepts, or cannot be had. By default the latter ends the program with the reason.
    fn on_listen(
        &mut self,
        listener: ListenerId,
        event: Listening,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        if let Listening::Failed(why) = event {
            cx.fail(&why);
        }
    }

    /// What every core of this node counts, by core: the answer to [`Context::collect_metrics`].
    fn on_metrics(
        &mut self,
        ticket: Ticket,
        cores: &[Metrics],
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        missing::<Self>("on_metrics", "it collects metrics");
    }

    /// The addresses of a host, each once and IPv4 first, or why there is none: the answer to [`Context::resolve`].
    fn on_resolved(
        &mut self,
        ticket: Ticket,
        found: Result<Vec<IpAddr>, Box<str>>,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
    }

    /// The configuration was read again.
    fn on_reload(&mut self, config: &Self::Config, cx: &mut impl Context<Message = Self::Message>) {}

    /// The configuration was to be read again and cannot be, for this reason. All stays as it was.
    fn on_reload_failed(&mut self, why: &str, cx: &mut impl Context<Message = Self::Message>) {}

    /// The program is to end, by this moment at the latest. Listeners no longer accept. By default every connection is closed
    /// once all that was written has been sent, and this core is done.
    ///
    /// A service with more to finish, such as requests that other cores will answer, says
    /// [`shutdown_complete`](Context::shutdown_complete) when that is done. [`Replies`](crate::Replies) do it for you.
    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context<Message = Self::Message>) {
        cx.close_all();
        cx.shutdown_complete();
    }

    /// Another process of this program is to take over: [export](Context::export_state), now or as soon as it is known, what
    /// it needs. Everything goes on until the shutdown; what changes of it meanwhile is lost to the other.
    fn on_upgrade(&mut self, cx: &mut impl Context<Message = Self::Message>) {
        cx.export_state(&[]);
    }

    /// The other process did not come to serve: what was exported is this one's again.
    fn on_upgrade_aborted(&mut self, cx: &mut impl Context<Message = Self::Message>) {}

    /// What a core of the process before this one exported. Every core is given every core's, before `on_ready`.
    fn on_import_state(&mut self, from: CoreId, state: &[u8]) {}

    /// How long the event before this took: called after each, so it should do little.
    #[inline]
    fn on_event_timed(&mut self, timing: EventTiming, cx: &mut impl Context<Message = Self::Message>) {}

    /// Writes what this core counts. The runtime adds its own, and adds up all cores.
    fn metrics(&self, into: &mut Metrics) {}
}

/// A method is called that only a request of the service's own leads to.
#[cold]
fn missing<S>(method: &str, because: &str) -> ! {
    panic!("{} has no `{method}`, and needs one because {because}", type_name::<S>())
}
