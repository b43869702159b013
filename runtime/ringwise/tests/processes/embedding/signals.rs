//! The runtime shares the signals with the program's own handlers and with other runtimes.

use super::End::{Killed, Status};
use super::{block_on, raise, runtime, serve};
use ringwise::app::App;
use ringwise::net::{TcpListener, TcpStream};
use ringwise::signal::unix::{SignalKind, signal};
use ringwise::{ConnId, Context, CoreId, Input, Service, sleep, spawn, timeout};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::io::Read as _;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Barrier};
use std::time::Duration;
use std::{fs, thread};

const MOMENT: Duration = Duration::from_millis(20);

super::cases! {
    sigterm_kills_again_after_two_runs => Killed(SIGTERM), "ended\nended\n";
    sighup_is_harmless_only_during_the_run => Killed(SIGHUP), "ended\n";
    every_runtime_receives_sigterm => Status(0), "";
    earlier_handler_receives_each_signal_once => Status(0), "";
    later_handler_receives_each_signal_once => Status(0), "";
    shutdown_waits_for_main_if_the_program_has_a_handler => Status(0), "";
    listener_replaces_the_default_action_until_block_on_returns => Killed(SIGINT), "ended\n";
    background_tasks_of_all_cores_clean_up_after_sigterm => Status(0), "cleaned up\ncleaned up\n";
    streams_and_timers_survive_interrupted_system_calls => Status(0), "";
    restart_leaves_no_signal_blocked => Killed(SIGTERM), "started\nstarted\nended\n";
    block_on_after_a_restart_leaves_sighup_to_the_server => Killed(SIGHUP), "ended\n";
}

/// Runs a server that calls `before`, and then sends itself SIGTERM.
fn serve_until_sigterm(before: impl FnOnce() + Send + 'static) {
    let on_ready = Box::new(|| {
        before();
        raise(SIGTERM);
    });
    runtime(App::new().listen("127.0.0.1:0")).with(|settings| settings.on_ready = on_ready).serve().unwrap();
}

fn sigterm_kills_again_after_two_runs() {
    for _ in 0..2 {
        serve_until_sigterm(|| ());
        println!("ended");
    }
    raise(SIGTERM);
}

fn sighup_is_harmless_only_during_the_run() {
    serve_until_sigterm(|| raise(SIGHUP));
    println!("ended");
    raise(SIGHUP);
}

fn every_runtime_receives_sigterm() {
    static READY: Barrier = Barrier::new(2);
    let other = thread::spawn(|| {
        let runtime = runtime(App::new().listen("127.0.0.1:0"));
        runtime.with(|settings| settings.on_ready = Box::new(|| _ = READY.wait())).serve().unwrap();
    });
    serve_until_sigterm(|| _ = READY.wait());
    other.join().unwrap();
}

/// `first_run` receives a function that sets the handler. Another run follows, and a signal follows each run.
fn check_handler(first_run: fn(Box<dyn FnOnce() + Send>)) {
    let (mut calls, writer) = UnixStream::pair().unwrap();
    first_run(Box::new(|| _ = signal_hook::low_level::pipe::register(SIGTERM, writer).unwrap()));
    raise(SIGTERM);
    serve_until_sigterm(|| ());
    raise(SIGTERM);
    assert_eq!(calls.read(&mut [0; 16]).unwrap(), 4);
}

fn earlier_handler_receives_each_signal_once() {
    check_handler(|set_handler| {
        set_handler();
        serve_until_sigterm(|| ());
    });
}

fn later_handler_receives_each_signal_once() {
    check_handler(serve_until_sigterm);
}

fn shutdown_waits_for_main_if_the_program_has_a_handler() {
    signal_hook::flag::register(SIGINT, Arc::default()).unwrap();
    serve(async |_| {
        raise(SIGINT);
        ringwise::spawn(ringwise::signal::shutdown()).await?;
        sleep(MOMENT).await;
        Ok(())
    });
}

fn listener_replaces_the_default_action_until_block_on_returns() {
    block_on(async {
        let mut interrupts = signal(SignalKind::interrupt()).unwrap();
        for _ in 0..3 {
            raise(SIGINT);
            interrupts.recv().await;
        }
        drop(interrupts);
        raise(SIGINT);
    });
    println!("ended");
    raise(SIGINT);
}

fn background_tasks_of_all_cores_clean_up_after_sigterm() {
    let listening = Barrier::new(2);
    let app = App::new().background_on_each_core(async move |_| {
        let mut terminations = signal(SignalKind::terminate())?;
        if listening.wait().is_leader() {
            raise(SIGTERM);
        }
        terminations.recv().await;
        sleep(MOMENT).await;
        println!("cleaned up");
        Ok(())
    });
    runtime(app).serve().unwrap();
}

/// The kernel delivers the signals to the main thread, which is core 0.
fn streams_and_timers_survive_interrupted_system_calls() {
    block_on(async {
        let mut resizes = signal(SignalKind::window_change()).unwrap();
        thread::spawn(|| {
            loop {
                reactor::raise(SignalKind::window_change().into()).unwrap();
                thread::sleep(Duration::from_micros(100));
            }
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for round in 0..20 {
            resizes.recv().await;
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (mut server, _) = listener.accept().await.unwrap();
            let silence = timeout(Duration::from_millis(2), server.next_chunk()).await;
            assert!(silence.is_err());
            spawn(async move { client.write_all(&vec![round; 500_000]).await });
            assert!(server.next_bytes(500_000).await.unwrap() == vec![round; 500_000]);
        }
    });
}

/// Restarts the process, or sends it SIGTERM if its configuration is true.
struct Restarting;

impl Service for Restarting {
    type Config = bool;
    type Message = ();

    fn start(has_restarted: &bool, cx: &mut impl Context<Message = ()>) -> Self {
        match (cx.core(), has_restarted) {
            (CoreId(0), false) => cx.restart("once"),
            (CoreId(0), true) => raise(SIGTERM),
            _ => {}
        }
        Self
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}
}

fn restart_leaves_no_signal_blocked() {
    println!("started");
    runtime(fs::read("/proc/self/comm").unwrap() == b"exe\n").try_run::<Restarting>().unwrap();
    println!("ended");
    raise(SIGTERM);
}

fn block_on_after_a_restart_leaves_sighup_to_the_server() {
    let has_restarted = fs::read("/proc/self/comm").unwrap() == b"exe\n";
    if has_restarted {
        raise(SIGHUP);
    }
    block_on(async {});
    let reload = Box::new(move || Ok(has_restarted));
    runtime(has_restarted).with(|settings| settings.reload = Some(reload)).try_run::<Restarting>().unwrap();
    println!("ended");
    raise(SIGHUP);
}
