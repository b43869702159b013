//! The exit status of a program whose main task meets a signal.

use super::End::{Killed, Status};
use super::{block_on, raise, runtime, serve};
use ringwise::app::App;
use ringwise::net::TcpStream;
use ringwise::signal::{ctrl_c, shutdown};
use ringwise::task::until_shutdown;
use ringwise::{sleep, spawn};
use signal_hook::consts::{SIGINT, SIGTERM, SIGUSR2};
use std::future::pending;
use std::net::TcpListener;
use std::os::fd::AsRawFd as _;
use std::time::Duration;
use std::{env, thread};
use tokio::io::AsyncWriteExt as _;

const MOMENT: Duration = Duration::from_millis(20);

super::cases! {
    cancelled_main_dies_after_the_graceful_shutdown => Killed(SIGINT), "cleaned up\n";
    main_does_not_take_the_shutdown_for_the_end_of_its_input => Killed(SIGTERM), "";
    main_that_cleans_up_succeeds => Status(0), "cleaned up\n";
    main_that_fails_during_the_shutdown_keeps_its_status => Status(3), "";
    second_signal_kills_an_unfinished_main => Killed(SIGTERM), "";
    timeout_kills_an_unfinished_main => Killed(SIGTERM), "";
    timeout_kills_a_main_that_blocks_its_core => Killed(SIGTERM), "";
    shutdown_waits_for_main_if_another_task_listens => Status(0), "cleaned up\n";
    hot_upgrade_of_a_main_task_succeeds => Status(0), "";
    hot_upgrade_is_an_error_of_block_on => Status(0), "a hot upgrade has cancelled the main task\n";
    timeout_reports_an_unfinished_write => Status(0), "reported\n";
    block_on_keeps_the_default_actions => Killed(SIGTERM), "";
    block_on_shuts_down_gracefully_on_request => Status(0), "cleaned up\n";
    cancelled_block_on_dies_after_the_graceful_shutdown => Killed(SIGTERM), "cleaned up\n";
    second_signal_kills_block_on => Killed(SIGINT), "cleaned up\n";
}

async fn clean_up_after(event: impl Future) {
    event.await;
    sleep(MOMENT).await;
    println!("cleaned up");
}

/// Raises the signal after the tasks that already exist have been polled.
fn raise_soon(signal: i32) {
    spawn(async move { raise(signal) });
}

fn cancelled_main_dies_after_the_graceful_shutdown() {
    serve(async |_| {
        spawn(clean_up_after(shutdown()));
        raise(SIGINT);
        pending().await
    });
}

fn main_does_not_take_the_shutdown_for_the_end_of_its_input() {
    let source = TcpListener::bind("127.0.0.1:0").unwrap();
    serve(async move |_| {
        let mut stream = TcpStream::connect(source.local_addr()?).await?;
        raise(SIGTERM);
        while let Ok(Some(_)) = stream.next_chunk().await {}
        Ok(())
    });
}

fn main_that_cleans_up_succeeds() {
    serve(async |_| {
        raise(SIGTERM);
        clean_up_after(until_shutdown(pending::<()>())).await;
        Ok(())
    });
}

fn main_that_fails_during_the_shutdown_keeps_its_status() {
    serve(async |_| {
        raise(SIGTERM);
        Ok(until_shutdown(pending()).await.ok_or("interrupted")?)
    });
}

fn second_signal_kills_an_unfinished_main() {
    serve(async |_| {
        raise(SIGTERM);
        shutdown().await;
        raise(SIGTERM);
        pending().await
    });
}

fn timeout_kills_an_unfinished_main() {
    let app = App::new().main(async |_| {
        raise(SIGTERM);
        shutdown().await;
        pending().await
    });
    runtime(app).shutdown_timeout(MOMENT).serve().unwrap();
}

fn timeout_kills_a_main_that_blocks_its_core() {
    let app = App::new().main(async |_| {
        raise(SIGTERM);
        thread::sleep(Duration::MAX);
        Ok(())
    });
    runtime(app).shutdown_timeout(MOMENT).serve().unwrap();
}

fn shutdown_waits_for_main_if_another_task_listens() {
    serve(async |_| {
        let interrupted = spawn(ctrl_c());
        raise_soon(SIGINT);
        clean_up_after(interrupted).await;
        Ok(())
    });
}

/// Returns a main task. The first process requests an upgrade, and the second one reports a signal that it has left blocked.
fn upgrade_once() -> impl AsyncFn() + Copy {
    let is_new = env::var_os("RINGWISE_HANDOVER").is_some();
    async move || {
        if !is_new {
            raise(SIGUSR2);
            return pending().await;
        }
        if !super::inheritance::inherited().contains("SigBlk:\t0000000000000000") {
            println!("a signal is blocked");
        }
    }
}

fn hot_upgrade_of_a_main_task_succeeds() {
    let main = upgrade_once();
    let app = App::new().main(async move |_| {
        main().await;
        Ok(())
    });
    runtime(app).hot_upgrade().serve().unwrap();
}

fn hot_upgrade_is_an_error_of_block_on() {
    if let Err(error) = runtime(App::new()).hot_upgrade().block_on(upgrade_once()()) {
        println!("{error}");
    }
}

fn block_on_keeps_the_default_actions() {
    block_on(async { raise(SIGTERM) });
}

fn block_on_shuts_down_gracefully_on_request() {
    block_on(async {
        raise_soon(SIGTERM);
        clean_up_after(shutdown()).await;
    });
}

fn cancelled_block_on_dies_after_the_graceful_shutdown() {
    block_on(async {
        spawn(clean_up_after(shutdown()));
        raise_soon(SIGTERM);
        pending().await
    });
}

fn second_signal_kills_block_on() {
    block_on(async {
        raise_soon(SIGINT);
        clean_up_after(shutdown()).await;
        raise(SIGINT);
        pending().await
    });
}

pub(super) struct WriteReports;

impl log::Log for WriteReports {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        if record.args().to_string().starts_with("the last write to \"/proc/self/fd/") {
            println!("reported");
        }
    }

    fn flush(&self) {}
}

fn timeout_reports_an_unfinished_write() {
    log::set_logger(&WriteReports).unwrap();
    log::set_max_level(log::LevelFilter::Error);
    let (_reader, writer) = std::io::pipe().unwrap();
    // A slow machine may miss this timeout, which is an error.
    let _ = runtime(App::new()).shutdown_timeout(MOMENT).block_on(async {
        let mut file =
            ringwise::fs::File::create(format!("/proc/self/fd/{}", writer.as_raw_fd())).await.unwrap();
        file.write_all(&vec![0; 200_000]).await.unwrap();
    });
}
