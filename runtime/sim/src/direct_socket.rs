//! The [direct calls](machine::direct_io) of a task on a simulated TCP socket.
//!
//! A task makes these calls during an event, when it cannot reach the simulation. They therefore work on a view of the wire, which the
//! simulation updates between events. The wire changes only after the task has reported its calls. The view also asserts the rules whose
//! violation a real kernel would not notice.

use crate::counts::Counts;
use crate::net::Flow;
use machine::direct_io::{DirectIo, ReadMode, Report, Spliced};
use machine::{Rng, errno};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Read as _};
use std::os::fd::BorrowedFd;
use std::sync::{Mutex, MutexGuard};

#[derive(Debug)]
pub(crate) struct DirectSocket(Mutex<View>);

#[derive(Debug)]
struct View {
    may_receive: bool,
    /// A copy of the wire's first unread bytes, after those in `calls`.
    input: VecDeque<u8>,
    /// Whether a FIN or a reset follows `input`.
    has_input_ended: bool,
    /// The bytes that the peer's window can take, including those in `calls`.
    send_room: usize,
    is_reset: bool,
    /// The error of a reset. As on Linux, only one call returns it.
    error: Option<i32>,
    is_corked: bool,
    /// The probability that a call moves fewer bytes than it could.
    cut_per_mille: u64,
    rng: Rng,
    calls: Calls,
}

/// The effects of the calls since the last report.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    pub(crate) received: usize,
    pub(crate) sent: Vec<u8>,
    error: Option<i32>,
    pub(crate) counts: Counts,
}

impl DirectSocket {
    pub(crate) fn new(rng: Rng, send_room: usize) -> Self {
        Self(Mutex::new(View {
            may_receive: false,
            input: VecDeque::new(),
            has_input_ended: false,
            send_room,
            is_reset: false,
            error: None,
            is_corked: false,
            cut_per_mille: 0,
            rng,
            calls: Calls::default(),
        }))
    }

    fn view(&self) -> MutexGuard<'_, View> {
        self.0.lock().expect("a task has broken a rule of direct calls")
    }

    /// Lets the task receive what has arrived on `flow`.
    pub(crate) fn offer_input(&self, flow: &Flow) {
        let mut view = self.view();
        let known = view.calls.received + view.input.len();
        let (front, back) = flow.arrived.as_slices();
        view.input.extend(front.get(known..).unwrap_or_default());
        view.input.extend(&back[known.saturating_sub(front.len())..]);
        view.has_input_ended = flow.fin_arrived;
        view.may_receive = true;
    }

    pub(crate) fn set_send_room(&self, bytes: usize) {
        self.view().send_room = bytes;
    }

    pub(crate) fn set_cut_per_mille(&self, per_mille: u64) {
        self.view().cut_per_mille = per_mille;
    }

    pub(crate) fn reset(&self, error: Option<i32>) {
        let mut view = self.view();
        view.is_reset = true;
        view.error = error;
    }

    pub(crate) fn set_read_mode(&self, mode: ReadMode) {
        let mut view = self.view();
        assert!(view.may_receive || mode != ReadMode::Task, "only the runtime can let a task receive");
        view.may_receive = mode == ReadMode::Task;
        if mode == ReadMode::Runtime {
            view.input = VecDeque::new();
        }
    }

    /// Takes the calls that `report` must describe.
    pub(crate) fn take_calls(&self, report: Report) -> Calls {
        let mut view = self.view();
        let calls = core::mem::take(&mut view.calls);
        assert!(!view.is_corked, "a task has left its socket corked");
        assert_eq!(
            (
                report.received as usize,
                report.sent as usize,
                report.error.map(|number| i32::from(number.get()))
            ),
            (calls.received, calls.sent.len(), calls.error),
            "a report differs from the task's direct calls"
        );
        view.send_room = view.send_room.saturating_sub(calls.sent.len());
        calls
    }
}

impl View {
    /// Returns how many of `count` bytes a call moves. That is at least one, unless `count` is 0.
    fn shorten(&mut self, count: usize, fault: &'static str) -> usize {
        if count <= 1 || !self.rng.chance_per_mille(self.cut_per_mille) {
            return count;
        }
        self.calls.counts.count(fault);
        let count_max = if self.rng.below(2) == 0 { count.min(10) } else { count };
        self.rng.between(1, count_max as u64 - 1) as usize
    }

    fn fail(&mut self, number: i32) -> io::Result<usize> {
        self.calls.counts.count("direct errors");
        self.calls.error.get_or_insert(number);
        Err(io::Error::from_raw_os_error(number))
    }
}

impl DirectIo for DirectSocket {
    fn receive(&self, into: &mut [u8]) -> io::Result<usize> {
        let mut view = self.view();
        assert!(view.may_receive, "a task has received without waiting for `Readable`");
        if view.input.is_empty() {
            if !view.has_input_ended {
                return Err(ErrorKind::WouldBlock.into());
            }
            // The error of a reset that has followed the FIN concerns only sends.
            let error = view.error.take_if(|number| *number != errno::EPIPE.0);
            return error.map_or(Ok(0), |number| view.fail(number));
        }
        let count = into.len().min(view.input.len());
        let count = view.shorten(count, "fault: short direct receive");
        view.input.read_exact(&mut into[..count])?;
        view.calls.received += count;
        view.calls.counts.count_many("direct bytes received", count);
        Ok(count)
    }

    fn append(&self, to: &mut Vec<u8>, count_max: usize) -> io::Result<usize> {
        let start = to.len();
        to.resize(start + count_max, 0);
        let result = self.receive(&mut to[start..]);
        to.truncate(start + result.as_ref().unwrap_or(&0));
        result
    }

    fn send(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut view = self.view();
        if view.is_reset {
            let number = view.error.take().unwrap_or(errno::EPIPE.0);
            return view.fail(number);
        }
        let room = view.send_room.saturating_sub(view.calls.sent.len());
        if room == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        let count = view.shorten(length.min(room), "fault: short direct send");
        let sent = &mut view.calls.sent;
        let end = sent.len() + count;
        for slice in slices {
            sent.extend_from_slice(&slice[..slice.len().min(end - sent.len())]);
        }
        view.calls.counts.count_many("direct bytes sent", count);
        Ok(count)
    }

    fn set_corked(&self, is_corked: bool) {
        self.view().is_corked = is_corked;
    }

    fn splice(&self, to: &dyn DirectIo, count_max: usize) -> Option<io::Result<Spliced>> {
        let mut rest = Vec::new();
        Some(self.append(&mut rest, count_max).map(|received| {
            self.view().calls.counts.count_many("direct bytes spliced", received);
            let sent = if received == 0 { Ok(0) } else { to.send(&[IoSlice::new(&rest)]) };
            Spliced { received, rest: rest[*sent.as_ref().unwrap_or(&0)..].to_vec(), sent }
        }))
    }

    fn nonblocking(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
