//! The program's panic hook receives every panic once, and only a panic of the runtime or of a `Service` is fatal.

use super::End::Status;
use super::{runtime, serve};
use ringwise::app::App;
use ringwise::task::try_spawn_blocking;
use ringwise::{ConnId, Context, CoreId, Input, Service, spawn};
use std::future::pending;
use std::time::Duration;
use std::{panic, thread};

super::cases! {
    app_survives_the_panics_of_tasks_and_threads => Status(0), "task\nclosure\nthread\nafterwards\n";
    panic_of_a_service_is_fatal_despite_a_later_hook_and_a_stuck_core => Status(101), "caught\nservice\n";
    panic_of_a_server_on_another_thread_is_fatal => Status(101), "on_ready\n";
    panic_of_a_core_is_an_error_of_block_on => Status(0), "state\nstate\n";
    panic_in_on_ready_reaches_the_caller_of_block_on => Status(0), "on_ready\n";
    panic_in_on_ready_leaves_try_run_after_the_cores => Status(0), "dropped\ndropped\nreturned\n";
}

fn set_hook() {
    panic::set_hook(Box::new(|panic| println!("{}", panic.payload_as_str().unwrap())));
}

fn app_survives_the_panics_of_tasks_and_threads() {
    set_hook();
    serve(async |_| {
        spawn(async { panic!("task") }).await.unwrap_err();
        try_spawn_blocking(|| panic!("closure")).await.unwrap_err();
        thread::spawn(|| panic!("thread")).join().unwrap_err();
        Ok(())
    });
    panic::catch_unwind(|| panic!("afterwards")).unwrap_err();
}

struct Faulty;

impl Service for Faulty {
    type Config = ();
    type Message = ();

    fn start((): &(), _: &mut impl Context<Message = ()>) -> Self {
        Self
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        if cx.core() == CoreId(0) {
            thread::sleep(Duration::MAX);
        }
        set_hook();
        panic::catch_unwind(|| panic!("caught")).unwrap_err();
        panic!("service");
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}
}

fn panic_of_a_service_is_fatal_despite_a_later_hook_and_a_stuck_core() {
    runtime(()).run::<Faulty>().unwrap();
}

fn panicking_when_ready() -> ringwise::Runtime<App> {
    set_hook();
    runtime(App::new().listen("127.0.0.1:0"))
        .with(|settings| settings.on_ready = Box::new(|| panic!("on_ready")))
}

fn panic_of_a_server_on_another_thread_is_fatal() {
    let _ = thread::spawn(|| panicking_when_ready().serve()).join();
}

fn panic_of_a_core_is_an_error_of_block_on() {
    set_hook();
    let caller = thread::current().id();
    for is_on_caller in [true, false] {
        let app =
            App::with_state(move || assert!((thread::current().id() == caller) != is_on_caller, "state"));
        assert_eq!(runtime(app).block_on(pending::<()>()).unwrap_err().status, 101);
    }
}

fn panic_in_on_ready_reaches_the_caller_of_block_on() {
    panic::catch_unwind(|| panicking_when_ready().block_on(pending::<()>())).unwrap_err();
}

struct SlowToDrop;

impl Service for SlowToDrop {
    type Config = ();
    type Message = ();

    fn start((): &(), _: &mut impl Context<Message = ()>) -> Self {
        Self
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}
}

impl Drop for SlowToDrop {
    fn drop(&mut self) {
        thread::sleep(Duration::from_millis(20));
        println!("dropped");
    }
}

fn panic_in_on_ready_leaves_try_run_after_the_cores() {
    let run = || {
        runtime(())
            .with(|settings| settings.on_ready = Box::new(|| panic!("on_ready")))
            .try_run::<SlowToDrop>()
    };
    assert!(panic::catch_unwind(run).is_err());
    println!("returned");
}
