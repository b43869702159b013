//! Channels whose receiver sleeps until it is woken. Each connects two executors that are pinned to separate cores.

use crate::message::read;
use crate::workload::{Asker, CHANNEL_MAX, Outcome, Workload};
use core_affinity::CoreId;
use glommio::channels::shared_channel;
use glommio::{LocalExecutorBuilder, Placement};
use machine::message::Batch;
use std::time::Duration;
use tokio::sync::mpsc;

/// The size of an executor's I/O buffers. It is small, because the executors do no I/O.
const IO_MEMORY: usize = 64 << 10;

/// Measures glommio's `shared_channel`, which is the channel that glommio provides for use between executors.
pub(crate) fn glommio(workload: Workload, spin: Duration) -> Outcome {
    let (request_tx, request_rx) = shared_channel::new_bounded::<Batch>(CHANNEL_MAX);
    let (reply_tx, reply_rx) = shared_channel::new_bounded::<Batch>(CHANNEL_MAX);
    let answering = executor(workload.answerer, spin)
        .spawn(move || async move {
            let (request_rx, reply_tx) = (request_rx.connect().await, reply_tx.connect().await);
            answer_all(async || request_rx.recv().await, async |batch| reply_tx.send(batch).await.is_ok())
                .await;
        })
        .expect("failed to start an executor");
    let asking = executor(workload.asker, spin)
        .spawn(move || async move {
            let (request_tx, reply_rx) = (request_tx.connect().await, reply_rx.connect().await);
            ask_all(workload, |batch| request_tx.try_send(batch).is_ok(), async || reply_rx.recv().await)
                .await
        })
        .expect("failed to start an executor");
    let outcome = asking.join().expect("a benchmark thread panicked");
    answering.join().expect("a benchmark thread panicked");
    outcome
}

fn executor(core: usize, spin: Duration) -> LocalExecutorBuilder {
    let builder = LocalExecutorBuilder::new(Placement::Fixed(core)).io_memory(IO_MEMORY);
    if spin.is_zero() { builder } else { builder.spin_before_park(spin) }
}

/// Measures tokio's `mpsc` between two single-threaded runtimes.
pub(crate) fn tokio(workload: Workload) -> Outcome {
    let (request_tx, mut request_rx) = mpsc::channel::<Batch>(CHANNEL_MAX);
    let (reply_tx, mut reply_rx) = mpsc::channel::<Batch>(CHANNEL_MAX);
    let answering = std::thread::spawn(move || {
        alone_on(workload.answerer).block_on(async move {
            answer_all(async || request_rx.recv().await, async |batch| reply_tx.send(batch).await.is_ok())
                .await;
        });
    });
    let asking = std::thread::spawn(move || {
        alone_on(workload.asker).block_on(async move {
            ask_all(workload, |batch| request_tx.try_send(batch).is_ok(), async || reply_rx.recv().await)
                .await
        })
    });
    let outcome = asking.join().expect("a benchmark thread panicked");
    answering.join().expect("a benchmark thread panicked");
    outcome
}

fn alone_on(core: usize) -> tokio::runtime::Runtime {
    core_affinity::set_for_current(CoreId { id: core });
    tokio::runtime::Builder::new_current_thread().build().expect("failed to start a tokio runtime")
}

/// Sends requests until the measurement is over.
async fn ask_all(
    workload: Workload,
    mut send: impl FnMut(Batch) -> bool,
    mut next: impl AsyncFnMut() -> Option<Batch>,
) -> Outcome {
    let mut asker = Asker::new(workload);
    loop {
        asker.fill(|message| {
            assert!(send(message.into_batch()), "the channel should have room for all messages in flight")
        });
        match next().await {
            Some(batch) if asker.take(read(&batch)) => {}
            _ => return asker.end(),
        }
    }
}

/// Echoes requests until the other side closes its channel.
async fn answer_all(mut next: impl AsyncFnMut() -> Option<Batch>, mut send: impl AsyncFnMut(Batch) -> bool) {
    while let Some(batch) = next().await {
        if !send(read(&batch).answer().into_batch()).await {
            return;
        }
    }
}
