//! Encodes the numbers and strings of the RDB format, and supports writing a value in bounded steps.
//!
//! The functions that write values are `async` only so that they can be suspended, like generators. They wait for nothing. Each type
//! thus has one plain loop, which serves both small values that are written at once and large values that are written in steps.

use crate::values::element::Element;
use core::pin::{Pin, pin};
use core::task::{Context, Poll, Waker};
use std::sync::Mutex;

/// A step ends after this much work, measured in bytes. Each element counts as its length plus `ELEMENT_WORK` bytes, so a step has at most
/// 2,048 elements.
const STEP_WORK: usize = 64 * 1024;
const ELEMENT_WORK: usize = 32;

/// Passes the bytes of a step from a suspended writer to its owner. It has a lock only because a service must be `Send`.
#[derive(Debug, Default)]
pub(super) struct StepOutput(Mutex<Vec<u8>>);

impl StepOutput {
    pub(super) fn replace(&self, bytes: Vec<u8>) -> Vec<u8> {
        core::mem::replace(&mut self.0.lock().expect("nothing panics under the lock"), bytes)
    }
}

/// Appends to a buffer.
pub(super) struct Encoder<'a> {
    bytes: &'a mut Vec<u8>,
    /// Receives the bytes at the end of each step. If it is `None`, the encoder never suspends.
    step_output: Option<&'a StepOutput>,
    work: usize,
}

impl<'a> Encoder<'a> {
    pub(super) fn new(bytes: &'a mut Vec<u8>, step_output: Option<&'a StepOutput>) -> Self {
        Self { bytes, step_output, work: 0 }
    }

    #[inline]
    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    #[inline]
    pub(super) fn number(&mut self, number: u64) {
        write_number(number, self.bytes);
    }

    #[inline]
    pub(super) fn count(&mut self, count: usize) {
        self.number(count as u64);
    }

    /// Writes an element without the cost of a future. Returns false, and writes nothing, if the element would end the step.
    #[inline]
    pub(super) fn try_element(&mut self, element: Element<'_>) -> bool {
        element.with_bytes(|bytes| {
            let work = self.work + ELEMENT_WORK + bytes.len();
            let fits = self.step_output.is_none() || work < STEP_WORK;
            if fits {
                self.work = work;
                self.count(bytes.len());
                self.raw(bytes);
            }
            fits
        })
    }

    /// Writes a string, which may take several steps.
    pub(super) async fn string(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        let mut rest = bytes;
        loop {
            let (piece, after) = rest.split_at(rest.len().min(STEP_WORK));
            self.raw(piece);
            self.account(piece.len()).await;
            rest = after;
            if rest.is_empty() {
                return;
            }
        }
    }

    /// Accounts for the work on one element of `bytes` bytes, and suspends if the step is over.
    pub(super) async fn account(&mut self, bytes: usize) {
        self.work += ELEMENT_WORK + bytes;
        if let Some(output) = self.step_output.filter(|_| self.work >= STEP_WORK) {
            self.work = 0;
            output.replace(core::mem::take(self.bytes));
            let mut is_resumed = false;
            let suspend = |_: &mut Context<'_>| {
                if core::mem::replace(&mut is_resumed, true) { Poll::Ready(()) } else { Poll::Pending }
            };
            core::future::poll_fn(suspend).await;
        }
    }
}

/// The first byte of a number that has eight more bytes.
pub(super) const LONG_NUMBER: u8 = 0x81;

#[inline(always)]
pub(super) fn write_number(number: u64, into: &mut Vec<u8>) {
    match number {
        0..0x40 => into.push(number as u8),
        0x40..0x4000 => into.extend_from_slice(&(0x4000 | number as u16).to_be_bytes()),
        0x4000..=0xffff_ffff => {
            into.push(0x80);
            into.extend_from_slice(&(number as u32).to_be_bytes());
        }
        _ => {
            into.push(LONG_NUMBER);
            into.extend_from_slice(&number.to_be_bytes());
        }
    }
}

/// Runs the next step of a writer. Returns whether the writer has finished.
pub(super) fn run_step(writer: Pin<&mut (impl Future<Output = ()> + ?Sized)>) -> bool {
    writer.poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

/// Runs a writer to its end, without steps.
pub(super) fn write_at_once(into: &mut Vec<u8>, write: impl AsyncFnOnce(&mut Encoder<'_>)) {
    let mut encoder = Encoder::new(into, None);
    assert!(run_step(pin!(write(&mut encoder))), "an encoder without steps does not suspend");
}
