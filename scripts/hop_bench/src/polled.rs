//! Polled channels between two pinned threads. The threads never sleep, so each occupies a core.

use crate::message::{Message, read};
use crate::workload::{Asker, CHANNEL_MAX, Outcome, Workload};
use core_affinity::CoreId;
use machine::message::Batch;

/// The reason why a receive returned no message.
enum Idle {
    Empty,
    /// The other side has ended.
    Ended,
}

/// Converts a channel's receive error. `empty` is the error that an empty channel returns.
fn idle<E: PartialEq>(error: E, empty: E) -> Idle {
    if error == empty { Idle::Empty } else { Idle::Ended }
}

pub(crate) fn crossbeam(workload: Workload) -> Outcome {
    use crossbeam_channel::{TryRecvError, bounded};
    between(workload, || {
        let (to, from) = bounded(CHANNEL_MAX);
        let next = move || from.try_recv().map_err(|error| idle(error, TryRecvError::Empty));
        (move |batch: Batch| to.send(batch).is_ok(), next)
    })
}

pub(crate) fn flume(workload: Workload) -> Outcome {
    use flume::{TryRecvError, unbounded};
    between(workload, || {
        let (to, from) = unbounded();
        let next = move || from.try_recv().map_err(|error| idle(error, TryRecvError::Empty));
        (move |batch: Batch| to.send(batch).is_ok(), next)
    })
}

pub(crate) fn rtrb(workload: Workload) -> Outcome {
    between(workload, || {
        let (mut to, mut from) = rtrb::RingBuffer::new(CHANNEL_MAX);
        let next =
            move || from.pop().map_err(|_| if from.is_abandoned() { Idle::Ended } else { Idle::Empty });
        (move |batch: Batch| to.push(batch).is_ok(), next)
    })
}

pub(crate) fn tokio(workload: Workload) -> Outcome {
    use tokio::sync::mpsc::{channel, error::TryRecvError};
    between(workload, || {
        let (to, mut from) = channel(CHANNEL_MAX);
        let next = move || from.try_recv().map_err(|error| idle(error, TryRecvError::Empty));
        (move |batch: Batch| to.try_send(batch).is_ok(), next)
    })
}

/// Runs two threads with a channel in each direction. Each thread owns its ends of the channels, so when one thread
/// exits, the other sees a closed channel and exits too.
fn between<S, N>(workload: Workload, channel: impl Fn() -> (S, N)) -> Outcome
where
    S: FnMut(Batch) -> bool + Send + 'static,
    N: FnMut() -> Result<Batch, Idle> + Send + 'static,
{
    let ((mut request_tx, mut request_rx), (mut reply_tx, mut reply_rx)) = (channel(), channel());
    let answering = std::thread::spawn(move || {
        core_affinity::set_for_current(CoreId { id: workload.answerer });
        loop {
            match request_rx() {
                Ok(batch) if !reply_tx(read(&batch).answer().into_batch()) => return,
                Ok(_) => {}
                Err(Idle::Empty) => std::hint::spin_loop(),
                Err(Idle::Ended) => return,
            }
        }
    });
    let asking = std::thread::spawn(move || {
        core_affinity::set_for_current(CoreId { id: workload.asker });
        let mut send = |message: Message| {
            assert!(
                request_tx(message.into_batch()),
                "the channel should have room for all messages in flight"
            )
        };
        let mut asker = Asker::new(workload);
        asker.fill(&mut send);
        loop {
            match reply_rx() {
                Ok(batch) if !asker.take(read(&batch)) => return asker.end(),
                Ok(_) => asker.fill(&mut send),
                Err(Idle::Empty) => std::hint::spin_loop(),
                Err(Idle::Ended) => return asker.end(),
            }
        }
    });
    let outcome = asking.join().expect("the requesting thread panicked");
    answering.join().expect("the replying thread panicked");
    outcome
}
