//! The loop that runs turns and sleeps between them.
//!
//! An idle core blocks in a single call on its own ring until a request completes or a timer is due. Other cores wake
//! it by writing an eventfd that the ring polls.
//!
//! The core must not sleep in any other ring, such as one of the glommio executor's rings. The core's own ring would
//! then have to signal its completions through a second eventfd. If a completion was itself caused by an eventfd write, the kernel defers
//! the write to the second eventfd by an RCU grace period (16 to 30 ms, measured). Other cores wake this core with an eventfd write, so
//! every such wake-up would be late by that much.
//!
//! This loop is the only task that the glommio executor runs, so the task rarely needs to yield. After a plain yield,
//! glommio has been seen to put the thread to sleep even though the task was runnable. The task therefore always yields
//! by waiting for a timer. With epoll, or without the feature `glommio`, there is no executor, and the task never yields.

use super::answers::{SPIN_MAX, SpinCredit};
use super::contention::Contention;
use crate::timers::clock;
use crate::turn::Core;
use machine::{Instant, Service};
use std::time::Duration;

/// After its last work, a core sleeps for at most this long. If that work ever leaves something behind without a wake-up, the core is
/// therefore late by at most this much.
const FIRST_SLEEP_MAX: Duration = Duration::from_secs(1);
/// The bound of all further sleeps. It is long, because most cores of a large machine may be idle all day.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// While a core holds back input because too much is queued for another core or for the disk, it sleeps for at most
/// this long. It must poll, because another core sends no wake-up when its queue has drained.
const SLEEP_WITH_HELD_INPUT: Duration = Duration::from_micros(50);
/// How often the task yields so that the executor can handle its own timers and wake-ups. Lower this if you add another
/// task that must run sooner. Each yield delays sockets by about 50 µs.
const EXECUTOR_EVERY: Duration = Duration::from_secs(10);

/// Runs turns until the core is stopped. An idle core spins for `spin` before it sleeps.
pub(crate) async fn run<S: Service>(
    core: &mut Core<S>,
    spin: Duration,
    spins_for_answers: bool,
    mut contention: Option<Contention>,
) {
    let mut credit = SpinCredit::default();
    let mut ring_skipped_since = None;
    let mut busy_at = clock::instant();
    let mut yielded_at = busy_at;
    let mut sleeps = 0;
    while !core.cx.lifecycle.is_stopping() {
        let busy = core.turn();
        let began = core.turn_began;
        if let Some(since) = core.cx.counters.idle_since {
            core.cx.counters.idle_nanos += began.nanos_since(since);
            if since.since(busy_at) < spin && core.cx.counters.sleeps == sleeps {
                core.cx.counters.spin_nanos += began.nanos_since(since);
            }
        }
        core.cx.counters.idle_sleeps += u64::from(!busy && core.cx.counters.sleeps != sleeps);
        sleeps = core.cx.counters.sleeps;
        core.cx.counters.idle_since = (!busy).then_some(began);
        let now = core.cx.stall_detector.last_reading();
        if busy {
            busy_at = now;
        }
        if let Some(contention) = &mut contention {
            let (read_at, total_delay) = core.cx.stall_detector.run_delay();
            contention.update(read_at, total_delay);
        }
        if cfg!(feature = "glommio") && now.since(yielded_at) > EXECUTOR_EVERY && !core.cx.ring.is_epoll() {
            // Wait for a timer, because a plain yield might park the executor.
            #[cfg(feature = "glommio")]
            glommio::timer::Timer::new(Duration::from_micros(1)).await;
            yielded_at = clock::instant();
        }
        let may_spin = spins_for_answers && credit.end_turn(core.cx.channels.messages);
        let skipped_since = ring_skipped_since.take().unwrap_or(now);
        if core.cx.lifecycle.is_stopping() || !core.is_quiet() || now.since(busy_at) < spin {
            core.enter_ring();
        } else if may_spin && spin_for_answer(core, &mut credit, now) {
            if now.since(skipped_since) < SPIN_MAX {
                ring_skipped_since = Some(skipped_since);
            } else {
                core.enter_ring();
            }
        } else if let Some(delay) = core.coalescing.delay(now).filter(|_| spin.is_zero()) {
            core.cx.counters.idle_since.get_or_insert(now);
            collect_input(core, delay);
        } else {
            core.cx.counters.idle_since.get_or_insert(now);
            let has_rested = !busy && now.since(busy_at) >= FIRST_SLEEP_MAX;
            sleep(core, if has_rested { SLEEP_MAX } else { FIRST_SLEEP_MAX });
        }
    }
}

/// Watches the queue of messages without a system call, at most until the next timer. Returns whether a message has arrived.
fn spin_for_answer<S: Service>(core: &mut Core<S>, credit: &mut SpinCredit, now: Instant) -> bool {
    core.cx.counters.idle_since.get_or_insert(now);
    let began = clock::instant();
    let deadline = core.next_timer().map_or(began + SPIN_MAX, |due| due.min(began + SPIN_MAX));
    let state = core.cx.channels.own_state();
    let mut ended = began;
    while !state.may_have_deliveries() && !state.may_have_commands() && ended < deadline {
        std::hint::spin_loop();
        ended = clock::instant();
    }
    let has_answer = state.may_have_deliveries();
    credit.count_spin(ended.since(began), has_answer);
    core.cx.counters.spin_nanos += ended.nanos_since(began);
    has_answer
}

/// Blocks in the ring for `delay`, or until a timer is due. Meanwhile input accumulates, so that the next turn can handle it in one batch.
/// A large batch ends the wait early, but messages from other cores do not.
fn collect_input<S: Service>(core: &mut Core<S>, delay: Duration) {
    let span = core.next_timer().map_or(delay, |due| due.since(clock::instant()).min(delay));
    if span.is_zero() {
        return core.enter_ring();
    }
    core.cx.counters.sleeps += 1;
    core.cx.ring.collect(span);
}

/// Blocks in the ring until something completes or is due, but at most for `span_max`.
fn sleep<S: Service>(core: &mut Core<S>, span_max: Duration) {
    // If input is held back because too much blocking work is pending, the core need not poll: each result of that work
    // wakes it.
    let must_poll = !core.held.is_empty() && !core.cx.has_too_much_work();
    let most = if must_poll { SLEEP_WITH_HELD_INPUT } else { span_max };
    let now = clock::instant();
    let deadline = core.next_timer().map_or(now + most, |due| due.min(now + most));
    if deadline <= now {
        // Still enter the ring, so that a timer that is always due cannot starve the sockets.
        return core.enter_ring();
    }
    core.cx.channels.own_state().wakeup.sleep();
    // The core is marked as asleep, so any later sender will wake it. Check once more for messages that were sent
    // before it was marked.
    if core.is_quiet() {
        core.cx.counters.sleeps += 1;
        core.cx.ring.sleep(now, deadline);
    }
    core.cx.channels.own_state().wakeup.end_sleep();
}
