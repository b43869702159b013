//! Tests of a slot's life cycle.

use super::*;
use std::assert_matches;

fn at(millis: u64) -> Instant {
    Instant::from_nanos(millis * 1_000_000)
}

fn task(id: u128) -> AssignedTask {
    let (code, payload) = (Blob::from(Vec::new()), Blob::from(Vec::new()));
    let (function, timeout) = (Uuid(1), Duration::from_secs(2));
    AssignedTask {
        id: Uuid(id),
        attempt: 1,
        session: Session(1),
        function,
        code,
        payload,
        data: Arc::default(),
        inputs: Arc::default(),
        env: Arc::default(),
        reads_data: false,
        retried: None,
        timeout,
        received: at(0),
        sequence: id as u64,
        is_cancelled: false,
    }
}

fn conn() -> ConnId {
    ConnId(machine::id::Key { index: 1, generation: 1 })
}

/// Returns a slot with one running and one queued task.
fn busy() -> Slot {
    let mut slot = Slot::default();
    slot.start(7, [3; 16], at(0));
    slot.connect(conn());
    slot.since = at(10);
    slot.sent.extend([task(1), task(2)]);
    slot
}

fn over(mut slot: Slot) -> Slot {
    slot.on_conn_closed(at(20));
    slot.on_gone(at(20));
    assert!(slot.is_over(at(20)));
    slot
}

#[test]
fn task_outcome_depends_on_how_its_slot_ended() {
    let check = |kill: Option<KillReason>, exit: Option<ExitStatus>, expected: &str| {
        let mut slot = busy();
        if let Some(reason) = kill {
            slot.kill(reason);
        }
        if let Some(exit) = exit {
            slot.on_exit(exit);
        }
        let found = format!(
            "{:?}",
            over(slot)
                .task_end(&task(1), &SlotLimits { cpu: Duration::from_secs(300), ..SlotLimits::default() })
                .expect("the slot should have a task outcome")
        );
        assert!(found.contains(expected), "{kill:?} {exit:?}: {found}");
    };
    check(None, Some(ExitStatus::Exit(3)), "exit status 3");
    check(None, Some(ExitStatus::Exit(CONNECTION_CLOSED)), "closed the descriptors");
    check(None, Some(ExitStatus::Signal(11)), "SIGSEGV");
    check(None, Some(ExitStatus::Signal(SIGXCPU)), "--slot-cpu 300s");
    check(None, Some(ExitStatus::Signal(SIGXFSZ)), "--slot-file-mib 1024");
    check(None, Some(ExitStatus::Signal(6)), "--slot-memory-mib 2048");
    check(None, Some(ExitStatus::Signal(9)), "SlotLost");
    check(None, None, "SlotLost");
    check(Some(KillReason::TimedOut), None, "longer than its limit of 2s");
    check(Some(KillReason::TimedOut), Some(ExitStatus::Signal(9)), "longer than its limit of 2s");
    check(Some(KillReason::Cancelled), None, "Cancelled");
    check(Some(KillReason::ConnectionClosed), None, "closed the descriptors");
    check(Some(KillReason::InvalidRecord), None, "wrote into its slot");
    check(Some(KillReason::Stopped), None, "SlotLost");
}

#[test]
fn retired_slot_leaves_its_remaining_tasks_unstarted() {
    let mut slot = busy();
    slot.sent.pop_front();
    slot.end_after(1);
    slot.on_exit(ExitStatus::Exit(0));
    let slot = over(slot);
    assert_eq!(slot.task_end(&task(2), &SlotLimits::default()), None);
}

#[test]
fn crash_fails_only_the_last_task_that_started() {
    let mut slot = busy();
    slot.sent.push_back(task(3));
    slot.on_exit(ExitStatus::Signal(11));
    slot.end_after(2);
    let ends = [1, 2, 3].map(|id| slot.task_end(&task(id), &SlotLimits::default()));
    assert_matches!(ends, [Some(TaskEnd::Returned(..)), Some(TaskEnd::Failed(..)), None]);
}

#[test]
fn slot_ends_once_its_process_is_gone_and_its_output_is_read() {
    let mut slot = busy();
    slot.on_gone(at(20));
    assert!(!slot.is_over(at(20)), "output may still be unread");
    assert!(slot.is_over(at(20) + LINGER), "the wait for output is bounded");
    let mut slot = busy();
    slot.on_conn_closed(at(20));
    assert!(!slot.is_over(at(5000)), "the process may still be running");
    assert_eq!(slot.due(), Some(at(20) + LINGER));
}

#[test]
fn failed_starts_back_off() {
    let mut slot = Slot::default();
    let mut pauses = Vec::new();
    for launch in 0..20 {
        slot.start(launch, [0; 16], at(0));
        slot.on_gone(at(0));
        slot.restart(at(0));
        let Stage::Absent(next) = slot.stage else { panic!("{:?}", slot.stage) };
        pauses.push(next - at(0));
    }
    assert!(pauses.is_sorted() && pauses[0] > Duration::ZERO && pauses[19] == PAUSE_MAX, "{pauses:?}");
    assert!(!slot.is_reliable());
    slot.start(99, [0; 16], at(0));
    slot.connect(conn());
    slot.on_conn_closed(at(1));
    slot.on_gone(at(1));
    slot.restart(at(1));
    assert_eq!(slot.stage, Stage::Absent(at(1)), "a slot that had connected restarts immediately");
}

#[test]
fn function_is_sent_once_and_a_full_cache_is_cleared() {
    let mut slot = busy();
    assert_eq!(slot.add_function(Uuid(1)), (true, false));
    assert_eq!(slot.add_function(Uuid(1)), (false, false));
    let mut forgot = 0;
    for number in 0..FUNCTIONS_MAX as u32 {
        let (is_new, forgets) = slot.add_function(Uuid(1000 + u128::from(number)));
        assert!(is_new);
        forgot += usize::from(forgets);
    }
    assert_eq!(forgot, 1);
    assert_eq!(slot.add_function(Uuid(1)), (true, false), "the function should have been evicted");
}
