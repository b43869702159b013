//! Sleeps, timeouts and intervals.

use super::rt::spawn;
use super::rt::time::{
    Duration, Instant, MissedTickBehavior, Timeout, interval, interval_at, sleep, sleep_until, timeout,
    timeout_at,
};
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::{io, thread};
use tokio::sync::oneshot;

const PERIOD: Duration = Duration::from_millis(10);
const HOUR: Duration = Duration::from_hours(1);

async fn a_sleep_after_synchronous_work_is_not_shortened() {
    thread::sleep(PERIOD);
    let start = Instant::now();
    sleep(PERIOD).await;
    assert!(start.elapsed() >= PERIOD);
}

async fn a_timeout_after_synchronous_work_is_not_shortened() {
    thread::sleep(PERIOD);
    let start = Instant::now();
    let error = timeout(PERIOD, pending::<()>()).await.unwrap_err();
    assert!(start.elapsed() >= PERIOD);
    assert_eq!(io::Error::from(error).kind(), io::ErrorKind::TimedOut);
}

async fn a_sleep_counts_from_its_creation() {
    let mut early = pin!(sleep(PERIOD));
    sleep(PERIOD * 2).await;
    assert!(poll_fn(|cx| Poll::Ready(early.as_mut().poll(cx).is_ready())).await);
}

async fn sleeps_with_one_deadline_all_end() {
    let deadline = Instant::now() + PERIOD;
    for sleeper in Vec::from_iter((0..200).map(|_| spawn(sleep_until(deadline)))) {
        sleeper.await.unwrap();
        assert!(Instant::now() >= deadline);
    }
}

async fn a_sleep_can_be_shortened_and_repeated() {
    let mut timer = pin!(sleep(HOUR));
    assert!(timeout(Duration::ZERO, &mut timer).await.is_err());
    for _ in 0..2 {
        timer.as_mut().reset(Instant::now() + PERIOD);
        timeout(HOUR / 60, &mut timer).await.unwrap();
        assert!(Instant::now() >= timer.deadline());
    }
}

async fn the_longest_duration_never_elapses() {
    assert!(timeout(PERIOD, sleep(Duration::MAX)).await.is_err());
    assert!(timeout(Duration::MAX, sleep(PERIOD)).await.is_ok());
}

async fn a_ready_future_beats_an_expired_deadline() {
    assert_eq!(timeout_at(Instant::now() - PERIOD, async { 7 }).await, Ok(7));
}

async fn a_timeout_has_a_name_and_returns_its_future() {
    let (sender, receiver) = oneshot::channel();
    let mut limited: Timeout<oneshot::Receiver<u8>> = timeout(PERIOD, receiver);
    assert!(poll_fn(|cx| Poll::Ready(pin!(limited.get_mut()).poll(cx).is_pending())).await);
    sender.send(7).unwrap();
    assert_eq!(limited.into_inner().await, Ok(7));
}

async fn checked_arithmetic_reports_overflows() {
    let now = Instant::now();
    let later = now.checked_add(PERIOD).unwrap();
    assert_eq!((later.checked_sub(PERIOD), now.checked_add(Duration::MAX)), (Some(now), None));
    assert_eq!((later.checked_duration_since(now), now.checked_duration_since(later)), (Some(PERIOD), None));
    assert_eq!(now.saturating_duration_since(later), Duration::ZERO);
}

async fn a_timeout_drops_its_future() {
    let (sender, receiver) = oneshot::channel::<()>();
    assert!(timeout(PERIOD, receiver).await.is_err());
    assert!(sender.is_closed());
}

async fn a_loop_of_expired_sleeps_lets_other_tasks_run() {
    let past = Instant::now() - PERIOD;
    let other = spawn(async {});
    for _ in 0..1000 {
        sleep_until(past).await;
    }
    assert!(other.is_finished());
}

async fn input_that_arrives_during_a_stall_beats_the_timeout() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut stream = super::rt::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (mut peer, _) = listener.accept().unwrap();
    let mut byte = [0];
    let mut read = pin!(timeout(PERIOD, tokio::io::AsyncReadExt::read(&mut stream, &mut byte)));
    assert!(poll_fn(|cx| Poll::Ready(read.as_mut().poll(cx).is_pending())).await);
    io::Write::write_all(&mut peer, b"!").unwrap();
    thread::sleep(PERIOD * 2);
    assert_eq!(read.await.unwrap().unwrap(), 1);
}

async fn datagrams_that_arrive_during_a_stall_beat_the_timeout() {
    let socket = super::rt::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let peer = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    peer.connect(socket.local_addr().unwrap()).unwrap();
    peer.send(b"alone").unwrap();
    socket.recv_from(&mut [0; 8]).await.unwrap();
    let mut both = pin!(timeout(PERIOD, async {
        socket.recv_from(&mut [0; 8]).await?;
        socket.recv_from(&mut [0; 8]).await
    }));
    assert!(poll_fn(|cx| Poll::Ready(both.as_mut().poll(cx).is_pending())).await);
    peer.send(b"stale").unwrap();
    peer.send(b"new").unwrap();
    thread::sleep(PERIOD * 2);
    assert_eq!(both.await.unwrap().unwrap().0, 3);
}

async fn an_interval_ticks_at_once_and_then_waits() {
    let mut ticks = interval(HOUR);
    assert!(timeout(HOUR / 60, ticks.tick()).await.is_ok());
    assert!(timeout(PERIOD, ticks.tick()).await.is_err());
}

/// Returns the time between the first two ticks of an interval whose first tick is two and a half periods late.
async fn gap_after_a_late_tick(behavior: MissedTickBehavior) -> Duration {
    let mut ticks = interval_at(Instant::now() - PERIOD * 5 / 2, PERIOD);
    ticks.set_missed_tick_behavior(behavior);
    let first = ticks.tick().await;
    ticks.tick().await - first
}

async fn a_late_interval_catches_up_by_default() {
    assert_eq!(gap_after_a_late_tick(MissedTickBehavior::default()).await, PERIOD);
}

async fn a_late_interval_can_shift_or_skip() {
    assert!(gap_after_a_late_tick(MissedTickBehavior::Delay).await >= PERIOD * 7 / 2);
    let gap = gap_after_a_late_tick(MissedTickBehavior::Skip).await;
    assert!(gap >= PERIOD * 3 && gap.as_nanos().is_multiple_of(PERIOD.as_nanos()), "{gap:?}");
}

probes![
    a_sleep_after_synchronous_work_is_not_shortened,
    a_timeout_after_synchronous_work_is_not_shortened,
    a_sleep_counts_from_its_creation,
    sleeps_with_one_deadline_all_end,
    a_sleep_can_be_shortened_and_repeated,
    the_longest_duration_never_elapses,
    a_ready_future_beats_an_expired_deadline,
    a_timeout_has_a_name_and_returns_its_future,
    checked_arithmetic_reports_overflows,
    a_timeout_drops_its_future,
    a_loop_of_expired_sleeps_lets_other_tasks_run,
    an_interval_ticks_at_once_and_then_waits,
    a_late_interval_catches_up_by_default,
    a_late_interval_can_shift_or_skip
];
real_probes![
    input_that_arrives_during_a_stall_beats_the_timeout,
    datagrams_that_arrive_during_a_stall_beat_the_timeout
];
