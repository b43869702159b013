//! A runtime on background threads.

use super::End::{Killed, Status};
use super::inheritance::inherited;
use super::raise;
use crate::support::wait_for;
use ringwise::background::{Background, Handle, Remote};
use ringwise::net::TcpStream;
use ringwise::task::{JoinError, delay_shutdown};
use ringwise::{Builder, block_on, sleep, spawn, spawn_blocking};
use signal_hook::consts::SIGTERM;
use std::collections::HashSet;
use std::future::pending;
use std::io::{self, Read as _};
use std::net::TcpListener;
use std::os::fd::AsRawFd as _;
use std::process::{self, Command};
use std::rc::Rc;
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};
use tokio::io::AsyncWriteExt as _;

super::cases! {
    background_keeps_a_connection_between_calls => Status(0), "";
    background_runs_closures_on_each_core => Status(0), "";
    background_overlaps_tasks_but_not_the_calls_of_a_remote => Status(0), "";
    background_survives_the_panics_of_closures => Status(0), "";
    background_cancels_calls_at_and_after_its_end => Status(0), "";
    background_refuses_blocking_calls_only_from_its_own_cores => Status(0), "";
    background_can_be_dropped_by_its_own_task => Status(0), "";
    background_finishes_its_output_on_drop => Status(0), "";
    background_finishes_the_writes_of_files_on_drop => Status(0), "";
    background_gives_up_at_the_shutdown_timeout => Status(0), "";
    background_leaks_no_descriptor_or_thread => Status(0), "";
    background_reports_a_failed_start => Status(0), "";
    background_leaves_signals_and_the_logger_alone => Killed(SIGTERM), "";
    background_shuts_down_gracefully_on_request => Killed(SIGTERM), "cleaned up\n";
}

/// Starts a runtime whose shutdown timeout is so long that a test fails if it waits for it.
fn start(cores: u16) -> Background {
    Builder::new().cores(cores).shutdown_timeout(Duration::from_hours(1)).start().unwrap()
}

fn connect(runtime: &Background) -> (Remote<TcpStream>, std::net::TcpStream) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = server.local_addr().unwrap();
    let stream = runtime.handle().call(async || TcpStream::connect(address).await.map(Remote::new));
    (stream.unwrap().unwrap(), server.accept().unwrap().0)
}

fn keep<T: 'static>(handle: &Handle, create: fn() -> T) -> Remote<T> {
    handle.call(async || Remote::new(create())).unwrap()
}

fn is_cancelled<T>(result: Result<T, JoinError>) -> bool {
    result.is_err_and(|error| error.is_cancelled())
}

/// Writes until the peer's and our buffers are full, and returns the number of accepted bytes.
fn fill(stream: &Remote<TcpStream>) -> u64 {
    let fill = async |stream: &mut TcpStream| {
        let mut bytes = 0;
        while ringwise::timeout(Duration::from_millis(100), stream.writable()).await.is_ok() {
            bytes += stream.try_write(&[7; 4096]).unwrap_or(0) as u64;
        }
        bytes
    };
    stream.call(fill).unwrap()
}

fn count_descriptors_and_threads() -> [usize; 2] {
    ["/proc/self/fd", "/proc/self/task"].map(|directory| fs::read_dir(directory).unwrap().count())
}

fn background_keeps_a_connection_between_calls() {
    let runtime = start(1);
    let (stream, peer) = connect(&runtime);
    let echo = thread::spawn(move || io::copy(&mut &peer, &mut &peer).unwrap());
    for byte in 0..100 {
        let mut reply = [0; 3];
        stream.call(async |stream| stream.write_all(&[byte; 3]).await).unwrap().unwrap();
        stream.call(async |stream| stream.read_exact(&mut reply).await).unwrap().unwrap();
        assert_eq!(reply, [byte; 3]);
    }
    drop(stream);
    assert_eq!(echo.join().unwrap(), 300);
    runtime.shutdown().unwrap();
}

fn background_runs_closures_on_each_core() {
    let runtimes = [start(3), start(1)];
    let mut threads = HashSet::from([thread::current().id()]);
    for handle in runtimes.iter().flat_map(|runtime| runtime.handle().cores()) {
        let id = handle.call(async || thread::current().id()).unwrap();
        assert_eq!(block_on(handle.spawn(async || thread::current().id())).unwrap().unwrap(), id);
        assert_eq!(keep(&handle, || ()).call(async |()| thread::current().id()).unwrap(), id);
        threads.insert(id);
    }
    assert_eq!(threads.len(), 5);
    let [first, second] = runtimes;
    drop(first);
    assert_eq!(second.handle().call(async || 7).unwrap(), 7);
}

fn background_overlaps_tasks_but_not_the_calls_of_a_remote() {
    let runtime = start(1);
    let handle = runtime.handle();
    let endless = handle.spawn(pending::<()>);
    let counter = keep(handle, || Rc::new(0));
    let increment = async |counter: &mut Rc<u32>| {
        let before = **counter;
        sleep(Duration::from_micros(10)).await;
        *counter = Rc::new(before + 1);
    };
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..50).for_each(|_| counter.call(increment).unwrap()));
        }
    });
    assert_eq!(counter.call(async |counter| **counter).unwrap(), 200);
    endless.abort();
    assert!(is_cancelled(handle.call(async || endless.await).unwrap()));
}

fn background_survives_the_panics_of_closures() {
    let runtime = start(1);
    let handle = runtime.handle();
    let list = keep(handle, Vec::new);
    let fail = || -> std::future::Ready<()> { panic!("planted") };
    let changed = list.call(async |list| {
        list.push(1);
        fail().await;
    });
    for result in [changed, handle.call(fail), block_on(handle.spawn(fail)).unwrap()] {
        assert_eq!(result.unwrap_err().into_panic().downcast_ref(), Some(&"planted"));
    }
    assert_eq!(list.call(async |list| list.clone()).unwrap(), [1]);
    runtime.shutdown().unwrap();
}

fn background_cancels_calls_at_and_after_its_end() {
    let runtime = start(2);
    let handle = runtime.handle().cores().last().unwrap();
    let remote = keep(&handle, || ());
    let (sender, started) = mpsc::channel();
    let hang = async || {
        sender.send(()).unwrap();
        pending::<()>().await;
    };
    thread::scope(|scope| {
        scope.spawn(|| assert!(is_cancelled(handle.call(hang))));
        scope.spawn(|| assert!(is_cancelled(remote.call(async |()| hang().await))));
        started.iter().take(2).for_each(drop);
        scope.spawn(|| assert!(is_cancelled(remote.call(async |()| {}))));
        // The end waits for this closure, which in turn waits for the end of the handle.
        let own = handle.clone();
        let retry = move || while own.call(async || {}).is_ok() {};
        handle.call(async || drop(spawn_blocking(retry))).unwrap();
        runtime.shutdown().unwrap();
    });
    assert!(is_cancelled(handle.call(async || {})));
    assert!(is_cancelled(remote.call(async |()| {})));
    let task = handle.spawn(async || {});
    assert!(task.is_finished());
    assert!(is_cancelled(block_on(task).unwrap()));
}

fn background_refuses_blocking_calls_only_from_its_own_cores() {
    let runtime = start(2);
    let handle = runtime.handle();
    let remote = keep(handle, || ());
    for core in handle.cores() {
        for refused in
            [core.call(async || handle.call(async || {})), core.call(async || remote.call(async |()| {}))]
        {
            assert!(refused.unwrap_err().to_string().contains("cannot block on its own runtime"));
        }
    }
    assert_eq!(handle.call(async || handle.spawn(async || 1).await).unwrap().unwrap(), 1);
    let own = handle.clone();
    let from_pool = handle.call(async || spawn_blocking(move || own.call(async || 2)).await);
    assert_eq!(from_pool.unwrap().unwrap().unwrap(), 2);
    assert_eq!(handle.call(async || start(1).handle().call(async || 3)).unwrap().unwrap(), 3);
}

fn background_can_be_dropped_by_its_own_task() {
    let runtime = start(2);
    let handle = runtime.handle().clone();
    handle.spawn(async || drop(runtime));
    assert!(is_cancelled(handle.call(pending::<()>)));
}

fn background_finishes_its_output_on_drop() {
    let runtime = start(1);
    let (stream, mut peer) = connect(&runtime);
    let bytes = fill(&stream);
    let handle = runtime.handle().clone();
    let reader = thread::spawn(move || {
        assert!(is_cancelled(handle.call(pending::<()>)));
        io::copy(&mut peer, &mut io::sink()).unwrap()
    });
    drop(runtime);
    assert_eq!(reader.join().unwrap(), bytes);
}

fn background_finishes_the_writes_of_files_on_drop() {
    const BYTES: usize = 200_000;
    let runtime = start(2);
    let handle = runtime.handle().cores().last().unwrap();
    let (mut pipe, writer) = io::pipe().unwrap();
    let write = async move || {
        let mut file = ringwise::fs::File::create(format!("/proc/self/fd/{}", writer.as_raw_fd())).await?;
        file.write_all(&vec![7; BYTES]).await.map(|()| Remote::new(file))
    };
    let _file = handle.call(write).unwrap().unwrap();
    let reader = thread::spawn(move || {
        assert!(is_cancelled(handle.call(pending::<()>)));
        pipe.read_exact(&mut vec![0; BYTES]).unwrap();
    });
    drop(runtime);
    reader.join().unwrap();
}

fn background_gives_up_at_the_shutdown_timeout() {
    let runtime = Builder::new().cores(1).shutdown_timeout(Duration::from_millis(50)).start().unwrap();
    let (stream, _idle_peer) = connect(&runtime);
    fill(&stream);
    let work = async || {
        spawn(delay_shutdown(async {
            sleep(Duration::from_secs(8)).await;
            println!("the default timeout has applied");
        }));
    };
    runtime.handle().call(work).unwrap();
    drop(runtime);
}

fn background_leaks_no_descriptor_or_thread() {
    let use_once = || {
        let runtime = start(2);
        let (stream, _) = connect(&runtime);
        (runtime.handle().clone(), stream)
    };
    use_once();
    let [descriptors, threads] = count_descriptors_and_threads();
    let _ended: Vec<_> = (0..100).map(|_| use_once()).collect();
    // glommio does not join its helper threads, so each of them and its eventfd can outlive a runtime for a moment. That may also have
    // raised the first counts, but by far less than a leak of 100 runtimes would.
    wait_for(|| {
        let [descriptors_now, threads_now] = count_descriptors_and_threads();
        (descriptors_now <= descriptors && threads_now <= threads).then_some(())
    });
}

fn background_reports_a_failed_start() {
    assert_eq!(Builder::new().cores(0).start().unwrap_err().status, 2);
    let limit = Command::new("prlimit").args(["--nofile=64", "--pid", &process::id().to_string()]).status();
    assert!(limit.unwrap().success());
    assert_eq!(Builder::new().cores(64).start().unwrap_err().status, 3);
    assert_eq!(start(1).handle().call(async || 7).unwrap(), 7);
}

fn background_leaves_signals_and_the_logger_alone() {
    // The C library catches a real-time signal once there is a second thread, so only the standard signals are compared.
    let caught = || {
        let status = fs::read_to_string("/proc/self/status").unwrap();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:\t")).unwrap();
        u64::from_str_radix(mask, 16).unwrap() & 0x7fff_ffff
    };
    let before = (inherited(), caught());
    let runtime = start(2);
    assert_eq!(runtime.handle().call(async || (inherited(), caught())).unwrap(), before);
    log::set_logger(&super::main_task::WriteReports).unwrap();
    raise(SIGTERM);
}

fn background_shuts_down_gracefully_on_request() {
    let runtime = start(2);
    let main = async || {
        spawn(async {
            ringwise::signal::shutdown().await;
            println!("cleaned up");
        });
        spawn(async { raise(SIGTERM) });
    };
    runtime.handle().call(main).unwrap();
    thread::sleep(Duration::MAX);
}
