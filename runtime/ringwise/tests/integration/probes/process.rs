//! Signals, threads and child processes. The probes share a process, so each one sends a different signal.

use super::rt;
use rt::signal::unix::{SignalKind, signal};
use std::process::{self, Command};
use std::time::Duration;
use std::{panic, thread};

fn send(name: &str) {
    assert!(Command::new("kill").args([name, &process::id().to_string()]).status().unwrap().success());
}

async fn every_listener_receives_a_signal_from_before_its_first_poll() {
    let listeners = [(); 2].map(|()| signal(SignalKind::user_defined1()).unwrap());
    send("-USR1");
    for mut listener in listeners {
        assert_eq!(rt::spawn(async move { listener.recv().await }).await.unwrap(), Some(()));
    }
}

async fn a_signal_is_received_once_and_not_by_later_listeners() {
    let mut early = signal(SignalKind::window_change()).unwrap();
    send("-WINCH");
    early.recv().await;
    for mut listener in [early, signal(SignalKind::window_change()).unwrap()] {
        assert!(rt::time::timeout(Duration::from_millis(10), listener.recv()).await.is_err());
    }
}

async fn uncatchable_signals_are_refused() {
    for number in [-1, 0, 9, 11, 19, 1000] {
        assert!(signal(SignalKind::from_raw(number)).is_err(), "{number}");
    }
}

async fn a_task_survives_the_panics_that_it_catches() {
    assert!(thread::spawn(|| panic!("planted")).join().is_err());
    assert!(panic::catch_unwind(|| panic!("planted")).is_err());
}

async fn a_child_dies_of_a_signal_that_its_parent_catches() {
    let _listener = signal(SignalKind::alarm()).unwrap();
    assert_eq!(Command::new("sh").args(["-c", "kill -ALRM $$"]).status().unwrap().code(), None);
}

probes![uncatchable_signals_are_refused];
real_probes![
    a_task_survives_the_panics_that_it_catches,
    every_listener_receives_a_signal_from_before_its_first_poll,
    a_signal_is_received_once_and_not_by_later_listeners,
    a_child_dies_of_a_signal_that_its_parent_catches,
];
