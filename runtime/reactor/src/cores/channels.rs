//! Channels between the cores of a process. What a core sends to another in a turn is gathered in one batch, which crosses by
//! moving through the other's channel; the other core polls that in its turn.
//!
//! Sending cannot fail and yet memory is bounded: the bytes that wait for each core are counted, and while any count is over
//! `lane_high` this core takes nothing more from sockets.
//!
//! For causal delivery, the deliveries of one turn are published together: a core that receives one of them early waits until the
//! sender has queued the last one.

use super::wakeup::Wakeup;
use crate::lifecycle::commands::CoreCommand;
use crate::timers::clock;
use flume::{Receiver, Sender};
use machine::forward::ForwardedCall;
use machine::message::{Batch, Message};
use machine::{Blob, CoreId, Instant, Parcel, Peer};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Messages that cross to a core in one piece.
pub(crate) struct CoreDelivery {
    pub(crate) from: Peer,
    /// The number of the link that brought them from another node, if it has one.
    pub(crate) link: Option<u64>,
    /// Forwarded calls, which are delivered before the messages.
    pub(crate) calls: Vec<ForwardedCall>,
    pub(crate) batch: Batch,
    /// Those of the messages that carry one, in order.
    pub(crate) blobs: Vec<Blob>,
    /// Parcels in order, each with the number of messages that precede it.
    pub(crate) parcels: Vec<(usize, Parcel)>,
    /// The sender's publication that includes this delivery, or 0 if it needs none.
    publication: u64,
    /// What was counted as waiting for it.
    bytes: usize,
    pub(crate) sent_at: Instant,
}

/// What other cores see of a core. The values are on cache lines of their own.
#[repr(align(128))]
pub(crate) struct SharedState {
    pub(crate) wakeup: Wakeup,
    /// Bytes on their way to this core.
    queued_bytes: AtomicUsize,
    /// The number of this core's latest complete publication.
    published: AtomicU64,
    /// Connections it holds, for the distribution of accepted ones.
    pub(crate) connections: AtomicUsize,
}

/// What it takes to reach every core, from any thread.
pub(crate) struct CoreHandles(Vec<CoreHandle>);

struct CoreHandle {
    state: SharedState,
    deliveries: Sender<CoreDelivery>,
    commands: Sender<CoreCommand>,
}

/// The ends of a core's channels at which it receives.
pub(crate) struct Inbox {
    pub(crate) deliveries: Receiver<CoreDelivery>,
    pub(crate) commands: Receiver<CoreCommand>,
}

impl CoreHandles {
    /// For so many cores, with the inbox of each.
    ///
    /// # Errors
    /// When there is no descriptor left.
    pub(crate) fn new(cores: usize) -> io::Result<(Arc<Self>, Vec<Inbox>)> {
        let (mut handles, mut inboxes) = (Vec::with_capacity(cores), Vec::with_capacity(cores));
        for _ in 0..cores {
            let state = SharedState {
                wakeup: Wakeup::new()?,
                queued_bytes: AtomicUsize::new(0),
                published: AtomicU64::new(0),
                connections: AtomicUsize::new(0),
            };
            let (deliveries, delivered) = flume::unbounded();
            let (commands, commanded) = flume::unbounded();
            handles.push(CoreHandle { state, deliveries, commands });
            inboxes.push(Inbox { deliveries: delivered, commands: commanded });
        }
        Ok((Arc::new(Self(handles)), inboxes))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn state(&self, core: CoreId) -> &SharedState {
        &self.0[core.index()].state
    }

    pub(crate) fn command(&self, core: CoreId, command: CoreCommand) {
        let handle = &self.0[core.index()];
        // A core that is gone needs no commands.
        let _ = handle.commands.send(command);
        handle.state.wakeup.wake();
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
    /// Over the high mark for some core, and not under the low one since.
    is_full: bool,
    /// Messages sent and sleeping cores woken, for the metrics.
    pub(crate) messages: u64,
    pub(crate) wakes: u64,
}

#[derive(Default)]
struct Outgoing {
    calls: Vec<ForwardedCall>,
    batch: Batch,
    blobs: Vec<Blob>,
    parcels: Vec<(usize, Parcel)>,
    /// Bytes of the calls, the blobs and the parcels.
    attached_bytes: usize,
}

impl Outgoing {
    fn is_empty(&self) -> bool {
        self.batch.is_empty() && self.calls.is_empty() && self.parcels.is_empty()
    }

    fn bytes(&self) -> usize {
        self.batch.len() + self.attached_bytes
    }
}

impl CoreChannels {
    /// Over `high` bytes for any core this one is full, until all have fewer than `low`.
    pub(crate) fn new(
        core: CoreId,
        cores: Arc<CoreHandles>,
        arriving: Receiver<CoreDelivery>,
        (high, low): (usize, usize),
    ) -> Self {
        let outgoing = (0..cores.len()).map(|_| Outgoing::default()).collect();
        let touched = Vec::new();
        Self { core, cores, arriving, outgoing, touched, high, low, is_full: false, messages: 0, wakes: 0 }
    }

    pub(crate) fn handles(&self) -> &Arc<CoreHandles> {
        &self.cores
    }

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

    pub(crate) fn send_parcel(&mut self, to: CoreId, parcel: Parcel) {
        let outgoing = &mut self.outgoing[to.index()];
        if outgoing.is_empty() {
            self.touched.push(to);
        }
        outgoing.attached_bytes += parcel.bytes();
        outgoing.parcels.push((outgoing.batch.count(), parcel));
        self.messages += 1;
    }

    /// Sends a call, in order with the messages to that core.
    pub(crate) fn forward(&mut self, to: CoreId, call: ForwardedCall) {
        // The calls of a delivery come first, so earlier messages need a delivery of their own.
        let Outgoing { batch, parcels, .. } = &self.outgoing[to.index()];
        if !batch.is_empty() || !parcels.is_empty() {
            self.flush(false);
        }
        let outgoing = &mut self.outgoing[to.index()];
        if outgoing.is_empty() {
            self.touched.push(to);
        }
        outgoing.attached_bytes += call.bytes;
        outgoing.calls.push(call);
        self.messages += 1;
    }

    /// Bytes that can be sent to that core before too many wait.
    pub(crate) fn free_bytes(&self, to: CoreId) -> usize {
        let queued = self.cores.state(to).queued_bytes.load(Ordering::Relaxed);
        self.high.saturating_sub(queued + self.outgoing[to.index()].bytes())
    }

    /// Sends what this turn has gathered, in one piece to each core. With `is_causal` all pieces are published together.
    pub(crate) fn flush(&mut self, is_causal: bool) {
        if self.touched.is_empty() {
            return;
        }
        let from = Peer::Core(self.core);
        let sent_at = clock::instant();
        let mut touched = std::mem::take(&mut self.touched);
        let is_publication = is_causal && touched.len() > 1;
        let publication =
            if is_publication { self.own_state().published.load(Ordering::Relaxed) + 1 } else { 0 };
        for to in &touched {
            let outgoing = std::mem::take(&mut self.outgoing[to.index()]);
            let bytes = outgoing.bytes();
            let Outgoing { calls, batch, blobs, parcels, .. } = outgoing;
            let delivery =
                CoreDelivery { from, link: None, calls, batch, blobs, parcels, publication, bytes, sent_at };
            self.enqueue(*to, delivery);
        }
        if is_publication {
            self.own_state().published.store(publication, Ordering::Release);
        }
        touched.drain(..).for_each(|to| self.wake(to));
        self.touched = touched;
    }

    /// Sends what a core of another node sent to one of ours, at once.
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
            calls: Vec::new(),
            batch,
            blobs,
            parcels: Vec::new(),
            publication: 0,
            bytes,
            sent_at: clock::instant(),
        };
        self.enqueue(to, delivery);
        self.wake(to);
    }

    fn enqueue(&self, to: CoreId, delivery: CoreDelivery) {
        let handle = &self.cores.0[to.index()];
        handle.state.queued_bytes.fetch_add(delivery.bytes, Ordering::Relaxed);
        // The channel is unbounded by design (see above) and only closes when its core has ended.
        let _ = handle.deliveries.send(delivery);
    }

    fn wake(&mut self, core: CoreId) {
        if core != self.core {
            self.wakes += u64::from(self.cores.state(core).wakeup.wake());
        }
    }

    pub(crate) fn receive(&mut self) -> Option<CoreDelivery> {
        let delivery = self.arriving.try_recv().ok()?;
        if let (Peer::Core(from), 1..) = (delivery.from, delivery.publication) {
            // The sender only has to queue its other deliveries, so this takes long only if it was preempted.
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

    /// Its messages were read to the end.
    pub(crate) fn received(&mut self, delivery: &CoreDelivery) {
        self.own_state().queued_bytes.fetch_sub(delivery.bytes, Ordering::Relaxed);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.arriving.is_empty()
    }

    /// Whether too much waits for some core to take more from sockets.
    pub(crate) fn is_full(&mut self) -> bool {
        let mark = if self.is_full { self.low } else { self.high };
        let queued = |handle: &CoreHandle| handle.state.queued_bytes.load(Ordering::Relaxed);
        self.is_full = self.cores.0.iter().any(|handle| queued(handle) > mark);
        self.is_full
    }
}
