//! Checks the shares of groups by counting polls, which all count as equally long in the simulator.

use ringwise::fs;
use ringwise::net::{TcpListener, TcpStream};
use ringwise::sync::oneshot;
use ringwise::task::{Group, JoinHandle, spawn, yield_now};
use ringwise::time::{Duration, sleep, timeout};
use std::cell::Cell;
use std::future::poll_fn;
use std::io::SeekFrom;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use tokio::io::AsyncSeekExt;

type Counter = Rc<Cell<u32>>;

/// Counts its polls, and is always ready.
fn busy(polls: &Counter) -> impl Future<Output = ()> + use<> {
    let polls = polls.clone();
    poll_fn(move |cx| {
        polls.update(|polls| polls + 1);
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

/// Starts 20 tasks that count their calls of `yield_now`.
fn start_background(group: &Group) -> Counter {
    let polls = Counter::default();
    for _ in 0..20 {
        let polls = polls.clone();
        group.spawn(async move {
            loop {
                polls.update(|polls| polls + 1);
                yield_now().await;
            }
        });
    }
    polls
}

/// Keeps the core busy for this many polls outside of groups.
async fn saturate(polls: u32) {
    let mut polls = 0..polls;
    poll_fn(|cx| {
        cx.waker().wake_by_ref();
        if polls.next().is_some() { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
}

#[track_caller]
fn assert_near(polls: &Counter, expected: u32) {
    let polls = polls.take();
    assert!(polls.abs_diff(expected) <= expected / 20, "{polls} polls instead of {expected}");
}

#[ringwise::test(seeds = 3)]
async fn groups_get_their_shares_of_a_saturated_core() {
    let [tenth, half] = [10, 50].map(|share| start_background(&Group::new(share)));
    saturate(10_000).await;
    assert_near(&tenth, 1000);
    assert_near(&half, 5000);
}

#[ringwise::test(seeds = 3)]
async fn groups_divide_an_idle_core_and_owe_nothing_for_it() {
    let [tenth, half] = [10, 50].map(|share| start_background(&Group::new(share)));
    while tenth.get() < 1000 {
        sleep(Duration::from_micros(20)).await;
    }
    assert_near(&half, 5 * tenth.take());
    saturate(10_000).await;
    assert_near(&tenth, 1000);
}

#[ringwise::test(seeds = 3)]
async fn group_gets_its_share_beside_a_flood_of_events() {
    let polls = start_background(&Group::new(10));
    let flood = (0..50).map(|_| {
        spawn(async {
            for _ in 0..40 {
                fs::metadata(".").await.unwrap();
            }
        })
    });
    for task in Vec::from_iter(flood) {
        task.await.unwrap();
    }
    assert!(polls.get() >= 190, "{polls:?}");
}

#[ringwise::test(seeds = 3)]
async fn idle_group_saves_no_time() {
    let group = Group::new(10);
    group.spawn(async {}).await.unwrap();
    saturate(10_000).await;
    let polls = start_background(&group);
    saturate(500).await;
    assert!((40..=51).contains(&polls.get()), "{polls:?}");
}

#[ringwise::test(seeds = 3)]
async fn spawned_task_inherits_the_group() {
    let polls = Counter::default();
    let child = busy(&polls);
    Group::new(10).spawn(async { drop(spawn(child)) });
    saturate(10_000).await;
    assert_near(&polls, 1000);
}

#[ringwise::test(seeds = 3)]
async fn woken_foreground_task_overtakes_the_ready_tasks_of_a_group() {
    let group = Group::new(100);
    let polls = start_background(&group);
    let (sender, sent_at) = oneshot::channel();
    let own = polls.clone();
    group.spawn(async move { sender.send(own.get()) });
    assert_eq!(sent_at.await, Ok(20));
    assert_eq!(polls.get(), 20);
}

#[ringwise::test]
async fn busy_group_leaves_time_for_real_sockets_and_timers() {
    let polls = start_background(&Group::new(10));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (mut server, _) = listener.accept().await.unwrap();
    while polls.get() < 1000 {
        client.write_all(b"hello\n").await.unwrap();
        assert_eq!(server.next_line(100).await.unwrap().unwrap(), b"hello");
        sleep(Duration::from_micros(100)).await;
    }
}

#[ringwise::test]
async fn task_of_a_group_is_woken_and_aborted_from_another_thread() {
    let (sender, value) = oneshot::channel();
    let group = Group::new(1);
    let woken = group.spawn(value);
    let aborted: JoinHandle<()> = group.spawn(std::future::pending());
    group.spawn(async {}).await.unwrap();
    let aborted = ringwise::spawn_blocking(move || {
        sender.send(7).unwrap();
        aborted.abort();
        aborted
    });
    assert_eq!(woken.await.unwrap(), Ok(7));
    assert!(aborted.await.unwrap().await.unwrap_err().is_cancelled());
}

/// Starts 200 requests at once in a group. Returns how many have completed before a later one of the foreground.
async fn requests_before_the_foreground(group: Group) -> u32 {
    let done = Counter::default();
    let own = done.clone();
    let file = Rc::new(fs::File::create("segment").await.unwrap());
    let shared = file.clone();
    let (sender, started) = oneshot::channel();
    let task = group.spawn(async move {
        let mut requests: Vec<_> = (0..200).map(|_| Box::pin(shared.metadata())).collect();
        sender.send(()).unwrap();
        poll_fn(|cx| {
            requests.retain_mut(|request| request.as_mut().poll(cx).map(Result::unwrap).is_pending());
            own.set(200 - requests.len() as u32);
            if requests.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    });
    started.await.unwrap();
    file.metadata().await.unwrap();
    // The group must first see the replies that have arrived.
    let count = group.spawn(async move { done.get() }).await.unwrap();
    task.await.unwrap();
    count
}

#[ringwise::test(seeds = 10)]
async fn limited_group_does_not_fill_the_queue_of_the_disk() {
    assert!(requests_before_the_foreground(Group::new(100)).await > 100);
    assert!(requests_before_the_foreground(Group::new(100).disk_requests_max(2)).await < 50);
}

#[ringwise::test]
async fn group_with_one_disk_request_completes_cancelled_and_background_requests() {
    let path = std::env::temp_dir().join(format!("ringwise-group-{}", std::process::id()));
    let task = Group::new(10).disk_requests_max(1).spawn(async move {
        let mut cancelled = Box::pin(fs::metadata("."));
        assert!(cancelled.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        yield_now().await;
        drop(cancelled);
        let mut file = fs::File::create(&path).await?;
        tokio::io::AsyncWriteExt::write_all(&mut file, b"apples").await?;
        assert_eq!(fs::read(&path).await?, b"apples");
        fs::remove_file(&path).await
    });
    task.await.unwrap().unwrap();
}

/// A file keeps a cancelled read or seek for its next call, and nobody polls it meanwhile.
#[ringwise::test(seeds = 10)]
async fn request_that_nobody_polls_does_not_block_its_group() {
    let task = Group::new(10).disk_requests_max(1).spawn(async {
        fs::write("segment", "apples").await?;
        let (mut file, other) = (fs::File::open("segment").await?, fs::File::open("segment").await?);
        let cx = &mut Context::from_waker(Waker::noop());
        let mut first = pin!(other.metadata());
        assert!(first.as_mut().poll(cx).is_pending());
        assert!(pin!(file.seek(SeekFrom::End(0))).poll(cx).is_pending());
        first.await?;
        let mut sync = pin!(other.sync_data());
        assert!(sync.as_mut().poll(cx).is_pending());
        other.metadata().await
    });
    assert_eq!(timeout(Duration::from_secs(60), task).await.unwrap().unwrap().unwrap().len(), 6);
}

#[ringwise::test(seeds = 10)]
async fn dropped_write_is_withdrawn_from_the_queue_of_its_group() {
    let task = Group::new(10).disk_requests_max(1).spawn(async {
        let file = fs::File::create("segment").await?;
        let mut writes = Vec::from_iter((0..5).map(|offset| Box::pin(file.write_all_at(&[1], offset))));
        let cx = &mut Context::from_waker(Waker::noop());
        assert!(writes.iter_mut().all(|write| write.as_mut().poll(cx).is_pending()));
        drop(writes.remove(3));
        drop(writes.remove(0));
        for write in writes {
            write.await?;
        }
        fs::read("segment").await
    });
    assert_eq!(task.await.unwrap().unwrap(), [0, 1, 1, 0, 1]);
}
