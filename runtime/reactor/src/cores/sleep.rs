//! The loop around the turn, and sleep.
//!
//! A core that has nothing to do blocks in its own ring, in one call, until something completes there or is due; other
//! cores write an eventfd that this ring reads. Nothing else may be slept in: an eventfd that one ring's completion
//! writes and another ring waits for is seen only after an RCU grace period when the completion itself came from
//! within a write to an eventfd (measured: 16 to 30 ms).
//!
//! The executor runs this one task, so it can be left alone for long. Yielding to it has a trap: glommio may park while
//! a task is runnable (measured), so a timer of ours is outstanding whenever this task yields.

use crate::timers::clock;
use crate::turn::Core;
use glommio::timer::Timer;
use machine::Service;
use std::time::Duration;

/// The longest sleep: what a lost wake-up could cost at most, at one a second for each idle core.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// How long a core sleeps that holds input back: what that waits for is another core, which does not wake this one for it.
const SLEEP_WITH_HELD_INPUT: Duration = Duration::from_micros(50);
/// How often the executor has a turn, for timers and wakes of its own. It has no other task; who gives it one that
/// must run sooner lowers this, at some 50 µs each time during which sockets wait.
const EXECUTOR_EVERY: Duration = Duration::from_secs(10);

/// Runs turns until the core is told to stop. A core that has nothing to do spins for `spin` before it sleeps.
pub(crate) async fn run<S: Service>(core: &mut Core<S>, spin: Duration) {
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
        if now.since(yielded_at) > EXECUTOR_EVERY {
            // A timer brings this task back, not the yield.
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
    let most = if core.held.is_empty() { SLEEP_MAX } else { SLEEP_WITH_HELD_INPUT };
    let span = core.next_timer().map_or(most, |due| due.min(most));
    if span.is_zero() {
        // Not without the ring: a service that sets a timer which is always due must not keep sockets waiting.
        return core.enter_ring();
    }
    core.cx.channels.own_state().wakeup.sleep();
    // Looked at after the flag was raised: whoever sends later sees the flag and wakes this core.
    if core.is_quiet() {
        core.cx.counters.sleeps += 1;
        core.cx.ring.enter(Some(span));
        core.cx.counters.idle_sleeps += u64::from(core.cx.ring.is_quiet());
    }
    core.cx.channels.own_state().wakeup.end_sleep();
}
