//! One turn of the event loop. It handles due timers, commands from the main thread, messages from other cores and
//! io_uring completions, and then executes the service's requests.
//!
//! Messages to other cores are sent before any output is written to sockets. Each socket write takes microseconds, and
//! a turn may have dozens of writes. Other cores should not have to wait that long for their messages. Each step of a turn does a limited
//! amount of work, and leaves the rest for the next turn.

mod pending_events;

use crate::ExitError;
use crate::context::{CoreContext, deliver, report_timing};
use crate::cores::channels::{CoreDelivery, Moved};
use crate::cores::coalescing::Coalescing;
use crate::io_uring::{COMPLETIONS_MAX, Completion, Op, ReceiveBuffers, Tag};
use crate::lifecycle::commands::{CoreCommand, CoreReport};
use crate::stall_detector::Step;
use crate::timers::{RuntimeTimer, clock};
use flume::{Receiver, Sender};
use machine::buffer_budget::Buffers as _;
use machine::forward::ForwardedCall;
use machine::{Archived, Blob, Event, Instant, Peer, Service};
use std::collections::VecDeque;

/// The maximum number of inputs passed to one call of `Service::prefetch`.
const PREFETCHED_MAX: usize = 32;
/// The maximum number of message batches that are handled in one turn.
const DELIVERIES_MAX: usize = 64;
const TIMERS_MAX: usize = 256;

/// A core: its service and the runtime's state for it.
pub(crate) struct Core<S: Service> {
    pub(crate) service: S,
    // Declared before the buffers, so that the ring is dropped before the memory that it receives into.
    pub(crate) cx: CoreContext<S::Message>,
    pub(crate) buffers: ReceiveBuffers,
    /// The input that the core has read itself, from a pipe or a streaming socket.
    pub(crate) own_buffer: Blob,
    /// The plaintext of the TLS records that are being delivered.
    pub(crate) decrypted: Blob,
    completions: Vec<Completion>,
    /// Completions whose input is held back from the service as backpressure. They wait here while too much is queued
    /// for another core, for the disk or for the thread pool.
    pub(crate) held: VecDeque<Completion>,
    pub(crate) commands: Receiver<CoreCommand>,
    /// Reloaded configurations. Each is announced by a `Reload` command.
    pub(crate) configs: Receiver<S::Config>,
    pub(crate) reports: Sender<CoreReport>,
    pub(crate) coalescing: Coalescing,
    /// The start of the current turn. `cx.now` may advance within a turn.
    pub(crate) turn_began: Instant,
}

impl<S: Service> Core<S> {
    pub(crate) fn new(
        service: S,
        cx: CoreContext<S::Message>,
        buffers: ReceiveBuffers,
        (commands, configs): (Receiver<CoreCommand>, Receiver<S::Config>),
        reports: Sender<CoreReport>,
    ) -> Self {
        Self {
            service,
            cx,
            buffers,
            own_buffer: Vec::new().into(),
            decrypted: Vec::new().into(),
            completions: Vec::with_capacity(COMPLETIONS_MAX),
            held: VecDeque::new(),
            commands,
            configs,
            reports,
            coalescing: Coalescing::default(),
            turn_began: Instant::ZERO,
        }
    }

    /// Submits the runtime's initial requests, calls `on_ready`, and reports that the core has started.
    pub(crate) fn start(&mut self) {
        self.wait_for_wakes();
        self.cx.watch_supervisor();
        self.cx.start_links();
        self.cx.now = clock::now();
        self.service.on_ready(&mut self.cx);
        self.deliver_pending();
        self.flush();
        if let Some(why) = self.cx.lifecycle.failure.take() {
            let _ = self.reports.send(CoreReport::Failed(ExitError::machine(why)));
        }
        // Report `Started` even if a listener has failed. The service has already received that event, and has decided
        // whether the failure is fatal.
        self.report_start();
    }

    fn wait_for_wakes(&mut self) {
        let fd = self.cx.channels.own_state().wakeup.fd();
        self.cx.ring.watch_wakeup(fd, Tag::new(Op::Wake, 0, 0));
    }

    /// Runs one turn without sleeping. Returns whether it did any work.
    pub(crate) fn turn(&mut self) -> bool {
        self.cx.counters.turns += 1;
        // Take the completions before reading the clock, so that the time that the service sees for an input is never
        // earlier than the input's arrival. Handle them only after the messages from other cores, so that input cannot
        // overtake a message that was sent earlier. Without causal delivery, bulk data is exempt from that order.
        self.take_completions();
        self.cx.now = clock::now();
        self.turn_began = self.cx.now.at;
        self.cx.stall_detector.begin_turn(self.cx.now.at);
        // A lazy parcel does not wake this core, so the parcel may have been waiting since long before a timer became
        // due or a command arrived. With causal delivery, messages must therefore be handled before timers and
        // commands, and not only before input.
        let mut busy = S::CAUSAL_DELIVERY && self.receive_messages();
        busy |= self.step(Step::Timers, Self::fire_timers);
        busy |= self.step(Step::Commands, Self::handle_commands);
        busy |= !S::CAUSAL_DELIVERY && self.receive_messages();
        busy |= self.step(Step::Completions, Self::handle_completions);
        busy |= self.cx.handshakes.has_work() && self.step(Step::TlsHandshakes, Self::advance_handshakes);
        self.deliver_pending();
        self.flush();
        if busy {
            self.cx.stall_detector.end_step(Step::Flush);
        }
        if !self.cx.connections.flushed.is_empty() {
            self.deliver_flushed();
        }
        self.cx.stall_heartbeats.end_turn(&mut self.cx.connections);
        self.report();
        busy
    }

    /// Runs a step, and records its duration if it did any work.
    fn step(&mut self, step: Step, take: fn(&mut Self) -> bool) -> bool {
        let busy = take(self);
        if busy {
            self.cx.stall_detector.end_step(step);
        }
        busy
    }

    /// Executes the service's requests: messages, log records, child processes and socket writes.
    pub(crate) fn flush(&mut self) {
        self.service.on_turn_end(&mut self.cx);
        self.cx.continue_transfers();
        self.cx.channels.flush(S::CAUSAL_DELIVERY);
        self.cx.flush_storage();
        self.cx.flush_children();
        self.cx.flush_connections();
        self.cx.enforce_budget();
    }

    fn fire_timers(&mut self) -> bool {
        let mut fired = 0;
        while fired < TIMERS_MAX
            && let Some(timer) = self.cx.service_timers.due(self.cx.now.at)
        {
            fired += 1;
            deliver(&mut self.service, &mut self.cx, Event::Timer, |service, cx| service.on_timer(timer, cx));
        }
        while fired < TIMERS_MAX
            && let Some(timer) = self.cx.runtime_timers.due(self.cx.now.at)
        {
            fired += 1;
            match timer {
                RuntimeTimer::Accept => self.cx.accept_again(),
                RuntimeTimer::Disk => self.cx.retry_disk(),
                RuntimeTimer::Redial => self.cx.redial_links(),
                RuntimeTimer::Metrics => self.cx.finish_collections(),
                RuntimeTimer::WorkThreads => self.cx.start_work_threads(),
                RuntimeTimer::Buffers => self.cx.check_buffers(),
                RuntimeTimer::Links => self.cx.check_links(),
                // This timer only wakes the core. At the end of the turn, `report` checks whether a shutdown can proceed.
                RuntimeTimer::Delivery => {}
                RuntimeTimer::Connection(id) => self.cx.connection_timer_due(id),
            }
        }
        fired > 0
    }

    fn receive_messages(&mut self) -> bool {
        let is_busy =
            self.cx.channels.own_state().may_have_deliveries() && self.receive_deliveries(DELIVERIES_MAX);
        if is_busy && S::CAUSAL_DELIVERY {
            // Causal delivery requires handling all waiting message batches before any input. Backpressure between cores
            // bounds their number.
            self.receive_deliveries(self.cx.channels.waiting());
        }
        is_busy
    }

    #[inline(never)]
    fn receive_deliveries(&mut self, count_max: usize) -> bool {
        for received in 0..count_max {
            let Some(delivery) = self.cx.channels.receive() else { return received > 0 };
            let is_outdated = |link| self.cx.links.order.is_outdated(delivery.from, link, self.cx.now.at);
            if delivery.link.is_some_and(is_outdated) {
                self.cx.channels.received(&delivery);
            } else {
                self.deliver_messages(delivery);
            }
        }
        true
    }

    fn deliver_messages(&mut self, mut delivery: CoreDelivery) {
        self.cx.stall_heartbeats.begin_event(self.cx.now.at);
        if let Some(sent_at) = delivery.sent_at {
            self.cx.stall_detector.received_from_core(sent_at);
        }
        let mut untimed = 0;
        let mut blobs = std::mem::take(&mut delivery.blobs).into_iter();
        let mut moved = std::mem::take(&mut delivery.moved).into_iter().peekable();
        for (index, envelope) in delivery.batch.envelopes().enumerate() {
            while let Some((_, value)) = moved.next_if(|(preceding, _)| *preceding == index) {
                self.deliver_moved(delivery.from, value, &mut untimed);
            }
            let blob = if envelope.blob { blobs.next() } else { None };
            // SAFETY: the batch was either written by `Message::write` for this type in this process, or validated when
            // it arrived over a link. It has only been moved since, so the archive is valid and aligned.
            let message = unsafe { rkyv::access_unchecked::<Archived<S::Message>>(envelope.archive) };
            match blob {
                None => self.service.on_message(delivery.from, message, &mut self.cx),
                Some(blob) => {
                    self.service.on_message_with_blob(delivery.from, message, blob, &mut self.cx);
                }
            }
            untimed += 1;
        }
        for (_, value) in moved {
            self.deliver_moved(delivery.from, value, &mut untimed);
        }
        self.report_message_timing(untimed);
        self.cx.channels.received(&delivery);
    }

    /// `untimed` counts the delivered messages and parcels whose duration has not been reported yet.
    fn deliver_moved(&mut self, from: Peer, value: Moved, untimed: &mut u32) {
        match value {
            Moved::Parcel(parcel) => {
                let Peer::Core(from) = from else { unreachable!("parcels stay within a node") };
                self.service.on_parcel(from, parcel, &mut self.cx);
                *untimed += 1;
            }
            Moved::Connection(transfer) => {
                self.deliver_transfer(*transfer);
                *untimed += 1;
            }
            Moved::Call(call) => {
                self.report_message_timing(std::mem::take(untimed));
                self.deliver_call(call);
            }
        }
    }

    fn report_message_timing(&mut self, count: u32) {
        if count > 0 {
            report_timing(&mut self.service, &mut self.cx, Event::Peer, count);
        }
    }

    fn deliver_call(&mut self, call: ForwardedCall) {
        if self.cx.connections.owner(call.conn).is_none() {
            return;
        }
        let timer = call.timer;
        self.cx.forwarded_call = Some(call);
        deliver(&mut self.service, &mut self.cx, Event::Timer, |service, cx| service.on_timer(timer, cx));
        self.cx.forwarded_call = None;
    }

    /// Takes the completions that are ready, without calling `io_uring_enter`. The event loop makes that call between
    /// turns.
    pub(crate) fn take_completions(&mut self) {
        self.cx.ring.take_completions(&mut self.completions, COMPLETIONS_MAX, &mut self.buffers);
    }

    /// Handles the completions that were taken. Returns whether there were any.
    pub(crate) fn handle_completions(&mut self) -> bool {
        let mut completions = std::mem::take(&mut self.completions);
        let must_hold = self.must_hold_input();
        let mut busy = !completions.is_empty();
        self.cx.counters.completions += completions.len() as u64;
        while !must_hold && let Some(completion) = self.held.pop_front() {
            busy = true;
            self.complete(completion);
        }
        for some in completions.chunks(PREFETCHED_MAX) {
            if !must_hold && some.len() > 1 {
                self.prefetch(some);
            }
            for completion in some {
                let is_input = matches!(
                    completion.tag.op,
                    Op::Receive | Op::ReceiveLarge | Op::Readable | Op::UdpReadable
                );
                if is_input && (must_hold || !self.held.is_empty()) {
                    self.held.push_back(*completion);
                } else {
                    self.complete(*completion);
                }
            }
        }
        completions.clear();
        self.completions = completions;
        self.restart_receives();
        busy
    }

    /// Lets the service prefetch data for the input that is about to be delivered.
    fn prefetch(&self, completions: &[Completion]) {
        if self.cx.connections.has_rx_timestamps() {
            return;
        }
        let mut coming = [&[][..]; PREFETCHED_MAX];
        let mut count = 0;
        for Completion { tag, result, buffer, .. } in completions {
            if let (Op::Receive, Some(buffer), 1..) = (tag.op, buffer, result) {
                coming[count] = self.buffers.bytes(*buffer, *result as usize);
                count += 1;
            }
        }
        if count > 1 {
            self.service.prefetch(&coming[..count]);
        }
    }

    fn complete(&mut self, completion: Completion) {
        let Completion { tag, result, more, .. } = completion;
        match (tag.op, self.cx.connections.find(tag)) {
            (Op::Wake, _) if more => {}
            (Op::Wake, _) => self.wait_for_wakes(),
            (Op::Accept, _) => self.cx.accepted(tag.index, result, more),
            (Op::Connect, _) => self.cx.attempt_completed(tag.index, result),
            (Op::Disk, _) => self.cx.disk_completed(tag.index, result),
            (Op::File, _) => self.cx.file_request_completed(tag.index, result),
            (Op::UdpReadable, _) => self.cx.udp_readable(tag, result),
            (Op::UdpWritable, _) => self.cx.udp_writable(tag, result),
            (Op::Supervisor, _) => self.cx.supervisor_ready(tag.index),
            (Op::Cancel | Op::Send, _) => {}
            (Op::Receive, Some(id)) => self.received(id, completion),
            (Op::ReceiveLarge, Some(id)) => self.received_large(id, result),
            (Op::Readable, Some(id)) => self.readable(id, result),
            (Op::Writable, Some(id)) => self.cx.polled_send_room(id, result, more),
            (Op::Hangup, Some(id)) => self.cx.polled_hangup(id, result, more),
            (Op::Receive | Op::ReceiveLarge | Op::Readable | Op::Writable | Op::Hangup, None) => {
                unreachable!("a slot is freed after its last completion")
            }
        }
    }

    /// Submits requests and collects completions without sleeping.
    pub(crate) fn enter_ring(&mut self) {
        self.cx.stall_detector.skip_sleep();
        // Call `io_uring_enter` even if a few completions are ready. Some requests, such as polls of a busy pipe, always
        // complete immediately. Many others complete only during that call, and would starve if a single ready completion made the core
        // skip the call. With a small pool of buffers, the failures of starved receives alone could be enough in every turn.
        // The call is needless, however, if there is nothing to submit and the kernel reports no deferred work.
        if !self.cx.ring.is_idle() && (!self.cx.ring.has_enough() || self.buffers.is_kept_small()) {
            self.cx.ring.enter(None);
        }
    }

    /// Whether no work is waiting for this core.
    pub(crate) fn is_quiet(&mut self) -> bool {
        self.cx.channels.is_empty()
            && (!self.cx.channels.own_state().may_have_commands() || self.commands.is_empty())
            && self.cx.pending.is_empty()
            && self.cx.connections.dirty.is_empty()
            && self.cx.connections.flushed.is_empty()
            && !self.cx.handshakes.has_work()
            && self.cx.ring.is_quiet()
    }

    pub(crate) fn next_timer(&mut self) -> Option<Instant> {
        [self.cx.service_timers.earliest(), self.cx.runtime_timers.earliest()].into_iter().flatten().min()
    }
}
