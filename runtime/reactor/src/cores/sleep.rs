//! The loop that runs turns and sleeps between them.
//!
//! An idle core blocks in a single call on its own ring until a request completes or a timer is due. Other cores wake
//! it by writing an eventfd that the ring reads. The core must not sleep in any other ring. Sleeping elsewhere would
//! need a second eventfd through which the core's own ring signals its completions. The kernel defers that signal by an
//! RCU grace period (16 to 30 ms, measured) if the completion was itself caused by an eventfd write. Every wake-up by
//! another core is such a completion.
//!
//! The glommio executor runs only this task, so the task rarely needs to yield. After a plain yield, glommio has been
//! seen to put the thread to sleep even though the task was runnable. The task therefore always yields by waiting for a
//! timer.

use super::contention::Contention;
use crate::timers::clock;
use crate::turn::Core;
use glommio::timer::Timer;
use machine::Service;
use std::time::Duration;

/// The longest sleep. It bounds the cost of a lost wake-up, and makes an idle core wake once a second.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// The longest sleep while input is held back. The core is then waiting for another core to drain its queue. That other
/// core sends no wake-up when it has done so, so this core must poll.
const SLEEP_WITH_HELD_INPUT: Duration = Duration::from_micros(50);
/// How often the task yields so that the executor can handle its own timers and wake-ups. Lower this if you add another
/// task that must run sooner. Each yield delays sockets by about 50 µs.
const EXECUTOR_EVERY: Duration = Duration::from_secs(10);

/// Runs turns until the core is stopped. An idle core spins for `spin` before it sleeps.
pub(crate) async fn run<S: Service>(core: &mut Core<S>, spin: Duration, mut contention: Option<Contention>) {
    let mut busy_at = clock::instant();
    let mut yielded_at = busy_at;
    let mut idle_since = None;
    while !core.cx.lifecycle.is_stopping() {
        let busy = core.turn();
        let began = core.cx.now.at;
        if let Some(since) = idle_since {
            core.cx.counters.idle_nanos += began.nanos_since(since);
        }
        idle_since = (!busy).then_some(began);
        let now = core.cx.stall_detector.last_reading();
        if busy {
            busy_at = now;
        }
        if let Some(contention) = &mut contention {
            let (read_at, total_delay) = core.cx.stall_detector.run_delay();
            contention.update(read_at, total_delay);
        }
        if now.since(yielded_at) > EXECUTOR_EVERY {
            // Wait for a timer, because a plain yield might park the executor.
            Timer::new(Duration::from_micros(1)).await;
            yielded_at = clock::instant();
        }
        if core.cx.lifecycle.is_stopping() || !core.is_quiet() || now.since(busy_at) < spin {
            core.enter_ring();
        } else if let Some(delay) = core.coalescing.delay(now).filter(|_| spin.is_zero()) {
            collect_input(core, delay);
        } else {
            sleep(core);
        }
    }
}

/// Blocks in the ring for `delay`, or until a timer is due. Other cores do not wake this one meanwhile.
fn collect_input<S: Service>(core: &mut Core<S>, delay: Duration) {
    let span = core.next_timer().map_or(delay, |due| due.min(delay));
    if span.is_zero() {
        return core.enter_ring();
    }
    core.cx.counters.sleeps += 1;
    core.cx.ring.collect(span);
}

/// Blocks in the ring until something completes or is due.
fn sleep<S: Service>(core: &mut Core<S>) {
    // Input that waits for blocking work needs no polling, because each result wakes the core.
    let must_poll = !core.held.is_empty() && !core.cx.has_too_much_work();
    let most = if must_poll { SLEEP_WITH_HELD_INPUT } else { SLEEP_MAX };
    let span = core.next_timer().map_or(most, |due| due.min(most));
    if span.is_zero() {
        // Still enter the ring, so that a timer that is always due cannot starve the sockets.
        return core.enter_ring();
    }
    core.cx.channels.own_state().wakeup.sleep();
    // Check again after setting the flag. Any later sender sees the flag and wakes this core.
    if core.is_quiet() {
        core.cx.counters.sleeps += 1;
        core.cx.ring.enter(Some(span));
        core.cx.counters.idle_sleeps += u64::from(core.cx.ring.is_quiet());
    }
    core.cx.channels.own_state().wakeup.end_sleep();
}
