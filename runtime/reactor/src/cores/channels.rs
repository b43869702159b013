//! Channels between the cores of a process. The messages that one core sends to another during a turn are collected in
//! one batch. The batch is moved through the receiver's channel, which the receiver polls in each turn.
//!
//! Sending cannot fail, but memory is still bounded. The bytes queued for each core are counted, and every core stops
//! reading from sockets while the count of any core exceeds the limit `lane_high`.
//!
//! With `Service::CAUSAL_DELIVERY`, all batches of one turn are published together: a core that receives its batch
//! early waits until the sender has queued the batches for all other cores too.
//!
//! If no client is waiting for a parcel, the service can send it as a *lazy* parcel. A batch that has only lazy parcels
//! does not wake its receiver, unless the receiver's queue is long.

#[cfg(test)]
mod tests;

use super::wakeup::Wakeup;
use crate::connections::Transfer;
use crate::lifecycle::commands::CoreCommand;
use crate::timers::clock;
use flume::{Receiver, Sender};
use machine::forward::ForwardedCall;
use machine::message::{Batch, Message};
use machine::{Blob, CoreId, Instant, LAZY_BYTES_MAX, Parcel, Peer, TimerId};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Wake, Waker};

/// A batch of messages for one core.
pub(crate) struct CoreDelivery {
    pub(crate) from: Peer,
    /// If the messages come from another node, the number that identifies the link over which they arrived.
    pub(crate) link: Option<u64>,
    pub(crate) batch: Batch,
    /// The blobs attached to the messages, in order.
    pub(crate) blobs: Vec<Blob>,
    /// Parcels and calls in order, each with the number of messages that precede it.
    pub(crate) moved: Vec<(usize, Moved)>,
    /// For causal delivery, the receiver must wait until the sender's `published` counter reaches this value. It is 0
    /// if the receiver need not wait.
    publication: u64,
    /// The number of bytes that this delivery has added to the receiver's `queued_bytes`.
    bytes: usize,
    /// The time of sending, for the latency metric. It is `None` if the delivery has only lazy parcels, because no
    /// client waits for them.
    pub(crate) sent_at: Option<Instant>,
}

/// A value that is moved to another core without being serialized.
pub(crate) enum Moved {
    Parcel(Parcel),
    /// See [`machine::forward`].
    Call(ForwardedCall),
    Connection(Box<Transfer>),
}

/// The state of a core that other cores can access. It is aligned so that cores do not share cache lines.
#[repr(align(128))]
pub(crate) struct SharedState {
    pub(crate) wakeup: Wakeup,
    /// The bytes queued for this core. A sender adds at least one before it sends, so a core that reads 0 need not lock its channel.
    queued_bytes: AtomicUsize,
    /// Likewise, the number of queued commands.
    queued_commands: AtomicUsize,
    /// For causal delivery, this core increments the counter after it has queued all deliveries of a flush. The
    /// increment publishes those deliveries: their receivers may then process them.
    published: AtomicU64,
    /// The number of connections on this core, which is used to balance accepted connections.
    pub(crate) connections: AtomicUsize,
}

impl SharedState {
    #[inline]
    pub(crate) fn may_have_commands(&self) -> bool {
        self.queued_commands.load(Ordering::SeqCst) > 0
    }

    /// Returns the number of connections, including those that other cores have accepted for this core and that are still queued. Other
    /// queued commands count too, but they are rare.
    pub(crate) fn assigned_connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed) + self.queued_commands.load(Ordering::Relaxed)
    }

    pub(crate) fn count_received_command(&self) {
        self.queued_commands.fetch_sub(1, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn may_have_deliveries(&self) -> bool {
        self.queued_bytes.load(Ordering::SeqCst) > 0
    }
}

/// Handles through which any thread can reach every core.
pub(crate) struct CoreHandles {
    all: Vec<CoreHandle>,
    /// The number of cores whose queue is above the low-water mark. This counter seldom changes, so every core can read
    /// it in each turn without a cache miss. It can wrap around below zero for a moment, if a receiver decrements it
    /// before the sender has made the matching increment.
    long_queues: AtomicUsize,
}

struct CoreHandle {
    state: SharedState,
    deliveries: Sender<CoreDelivery>,
    commands: Sender<CoreCommand>,
}

/// The receiving ends of a core's channels.
pub(crate) struct Inbox {
    pub(crate) deliveries: Receiver<CoreDelivery>,
    pub(crate) commands: Receiver<CoreCommand>,
}

impl CoreHandles {
    /// Creates the handles and an inbox for each of `cores` cores.
    ///
    /// # Errors
    /// Fails if an eventfd cannot be created.
    pub(crate) fn new(cores: usize) -> io::Result<(Arc<Self>, Vec<Inbox>)> {
        let (mut handles, mut inboxes) = (Vec::with_capacity(cores), Vec::with_capacity(cores));
        for _ in 0..cores {
            let state = SharedState {
                wakeup: Wakeup::new()?,
                queued_bytes: AtomicUsize::new(0),
                queued_commands: AtomicUsize::new(0),
                published: AtomicU64::new(0),
                connections: AtomicUsize::new(0),
            };
            let (deliveries, delivered) = flume::unbounded();
            let (commands, commanded) = flume::unbounded();
            handles.push(CoreHandle { state, deliveries, commands });
            inboxes.push(Inbox { deliveries: delivered, commands: commanded });
        }
        Ok((Arc::new(Self { all: handles, long_queues: AtomicUsize::new(0) }), inboxes))
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    #[inline]
    pub(crate) fn state(&self, core: CoreId) -> &SharedState {
        &self.all[core.index()].state
    }

    pub(crate) fn has_exited(&self, core: CoreId) -> bool {
        self.all[core.index()].commands.is_disconnected()
    }

    pub(crate) fn command(&self, core: CoreId, command: CoreCommand) {
        let handle = &self.all[core.index()];
        handle.state.queued_commands.fetch_add(1, Ordering::SeqCst);
        // The send fails only if the core has exited.
        let _ = handle.commands.send(command);
        handle.state.wakeup.wake();
    }

    pub(crate) fn timer_waker(self: Arc<Self>, core: CoreId, timer: TimerId) -> Waker {
        Arc::new(TimerWaker { cores: self, core, timer }).into()
    }
}

struct TimerWaker {
    cores: Arc<CoreHandles>,
    core: CoreId,
    timer: TimerId,
}

impl Wake for TimerWaker {
    fn wake(self: Arc<Self>) {
        self.cores.command(self.core, CoreCommand::FireTimer(self.timer));
    }
}

/// One core's side of all channels.
pub(crate) struct CoreChannels {
    core: CoreId,
    cores: Arc<CoreHandles>,
    arriving: Receiver<CoreDelivery>,
    outgoing: Vec<Outgoing>,
    /// Cores with something in `outgoing`.
    touched: Vec<CoreId>,
    high: usize,
    low: usize,
    /// Set when a queue exceeds the high-water mark, and cleared when no queue exceeds the low-water mark.
    is_full: bool,
    /// Counters for the metrics: the number of messages sent, and the number of times that a sleeping core was woken.
    pub(crate) messages: u64,
    pub(crate) wakes: u64,
}

#[derive(Default)]
struct Outgoing {
    batch: Batch,
    blobs: Vec<Blob>,
    moved: Vec<(usize, Moved)>,
    /// Bytes of the calls, the blobs and the parcels.
    attached_bytes: usize,
    lazy_parcels: usize,
}

impl Outgoing {
    fn is_empty(&self) -> bool {
        self.batch.is_empty() && self.moved.is_empty()
    }

    fn is_lazy(&self) -> bool {
        self.batch.is_empty() && self.lazy_parcels == self.moved.len()
    }

    fn bytes(&self) -> usize {
        self.batch.len() + self.attached_bytes
    }
}

impl CoreChannels {
    /// `high` and `low` are the water marks, in bytes, for [`is_full`](Self::is_full).
    pub(crate) fn new(
        core: CoreId,
        cores: Arc<CoreHandles>,
        arriving: Receiver<CoreDelivery>,
        (high, low): (usize, usize),
    ) -> Self {
        let outgoing = (0..cores.len()).map(|_| Outgoing::default()).collect();
        let touched = Vec::new();
        let low = low.min(high);
        Self { core, cores, arriving, outgoing, touched, high, low, is_full: false, messages: 0, wakes: 0 }
    }

    pub(crate) fn handles(&self) -> &Arc<CoreHandles> {
        &self.cores
    }

    #[inline]
    pub(crate) fn own_state(&self) -> &SharedState {
        self.cores.state(self.core)
    }

    pub(crate) fn send(&mut self, to: CoreId, message: &impl Message, blob: Option<Blob>) {
        let outgoing = &mut self.outgoing[to.index()];
        if outgoing.is_empty() {
            self.touched.push(to);
        }
        message.write(&mut outgoing.batch, blob.is_some());
        if let Some(blob) = blob {
            outgoing.attached_bytes += blob.len();
            outgoing.blobs.push(blob);
        }
        self.messages += 1;
    }

    pub(crate) fn send_parcel(&mut self, to: CoreId, parcel: Parcel, is_lazy: bool) {
        self.send_moved(to, parcel.bytes(), Moved::Parcel(parcel));
        self.outgoing[to.index()].lazy_parcels += usize::from(is_lazy);
    }

    /// Forwards a call to the core `to`. The call keeps its place in the order of the messages to that core.
    pub(crate) fn forward(&mut self, to: CoreId, call: ForwardedCall) {
        self.send_moved(to, call.bytes, Moved::Call(call));
    }

    /// Sends a connection to the core `to`. Its buffers are only moved, so they do not count towards the back-pressure.
    pub(crate) fn transfer(&mut self, to: CoreId, transfer: Transfer) {
        self.send_moved(to, size_of::<Transfer>(), Moved::Connection(Box::new(transfer)));
    }

    fn send_moved(&mut self, to: CoreId, bytes: usize, value: Moved) {
        let outgoing = &mut self.outgoing[to.index()];
        if outgoing.is_empty() {
            self.touched.push(to);
        }
        outgoing.attached_bytes += bytes;
        outgoing.moved.push((outgoing.batch.count(), value));
        self.messages += 1;
    }

    /// Returns how many more bytes can be sent to `to` before its queue reaches the high-water mark.
    pub(crate) fn free_bytes(&self, to: CoreId) -> usize {
        let queued = self.cores.state(to).queued_bytes.load(Ordering::Relaxed);
        self.high.saturating_sub(queued + self.outgoing[to.index()].bytes())
    }

    /// Sends this turn's messages as one delivery per core. If `is_causal` is set, the deliveries are published
    /// together.
    #[inline]
    pub(crate) fn flush(&mut self, is_causal: bool) {
        if !self.touched.is_empty() {
            self.send_deliveries(is_causal);
        }
    }

    #[inline(never)]
    fn send_deliveries(&mut self, is_causal: bool) {
        let from = Peer::Core(self.core);
        let now = clock::instant();
        let mut touched = std::mem::take(&mut self.touched);
        let is_publication = is_causal && touched.len() > 1;
        let publication =
            if is_publication { self.own_state().published.load(Ordering::Relaxed) + 1 } else { 0 };
        // Queue each delivery, and keep in `touched` only the cores that must be woken.
        touched.retain(|to| {
            let outgoing = std::mem::take(&mut self.outgoing[to.index()]);
            let bytes = outgoing.bytes();
            let is_lazy = is_causal && outgoing.is_lazy();
            let sent_at = (!is_lazy).then_some(now);
            let Outgoing { batch, blobs, moved, .. } = outgoing;
            let delivery =
                CoreDelivery { from, link: None, batch, blobs, moved, publication, bytes, sent_at };
            let queued = self.enqueue(*to, delivery);
            !is_lazy || queued >= LAZY_BYTES_MAX.min(self.low)
        });
        if is_publication {
            self.own_state().published.store(publication, Ordering::Release);
        }
        touched.drain(..).for_each(|to| self.wake(to));
        self.touched = touched;
    }

    /// Immediately forwards messages from another node to a local core.
    pub(crate) fn relay(
        &mut self,
        (from, link): (Peer, Option<u64>),
        to: CoreId,
        batch: Batch,
        blobs: Vec<Blob>,
    ) {
        let bytes = batch.len() + blobs.iter().map(|blob| blob.len()).sum::<usize>();
        let delivery = CoreDelivery {
            from,
            link,
            batch,
            blobs,
            moved: Vec::new(),
            publication: 0,
            bytes,
            sent_at: Some(clock::instant()),
        };
        self.enqueue(to, delivery);
        self.wake(to);
    }

    /// Queues a delivery without waking its receiver. Returns the total bytes that are now queued for `to`.
    fn enqueue(&self, to: CoreId, mut delivery: CoreDelivery) -> usize {
        delivery.bytes = delivery.bytes.max(1);
        let handle = &self.cores.all[to.index()];
        let before = handle.state.queued_bytes.fetch_add(delivery.bytes, Ordering::SeqCst);
        let after = before + delivery.bytes;
        if (before..after).contains(&self.low) {
            self.cores.long_queues.fetch_add(1, Ordering::Relaxed);
        }
        // The channel is unbounded (see the module comment), so the send fails only if the core has exited.
        let _ = handle.deliveries.send(delivery);
        after
    }

    fn wake(&mut self, core: CoreId) {
        if core != self.core {
            self.wakes += u64::from(self.cores.state(core).wakeup.wake());
        }
    }

    pub(crate) fn receive(&mut self) -> Option<CoreDelivery> {
        let delivery = self.arriving.try_recv().ok()?;
        if let (Peer::Core(from), 1..) = (delivery.from, delivery.publication) {
            // Wait until the sender has queued its deliveries for the other cores. The wait is short unless the
            // sender's thread was preempted.
            while self.cores.state(from).published.load(Ordering::Acquire) < delivery.publication {
                std::thread::yield_now();
            }
        }
        Some(delivery)
    }

    /// The number of deliveries that wait for this core.
    pub(crate) fn waiting(&self) -> usize {
        self.arriving.len()
    }

    /// Subtracts a fully processed delivery from this core's queued bytes.
    pub(crate) fn received(&mut self, delivery: &CoreDelivery) {
        let before = self.own_state().queued_bytes.fetch_sub(delivery.bytes, Ordering::Relaxed);
        if (before - delivery.bytes..before).contains(&self.low) {
            self.cores.long_queues.fetch_sub(1, Ordering::Relaxed);
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        !self.own_state().may_have_deliveries() || self.arriving.is_empty()
    }

    /// Whether some core's queue is so long that this core must stop reading from sockets.
    pub(crate) fn is_full(&mut self) -> bool {
        let mark = if self.is_full { self.low } else { self.high };
        let queued = |handle: &CoreHandle| handle.state.queued_bytes.load(Ordering::Relaxed);
        self.is_full = self.cores.long_queues.load(Ordering::Relaxed) != 0
            && self.cores.all.iter().any(|handle| queued(handle) > mark);
        self.is_full
    }
}
