//! The first frame that a worker sends, with its identity and capacity.

use super::frame_writer::FrameWriter;
use crate::encoding::{BodyReader, InvalidBody};
use crate::uuid::Uuid;

/// These bits of the restrictions field hold the protocol version. Each version after the first sets one more bit, from the highest down.
const VERSION_BITS: u16 = 0b11111 << 11;

/// How a worker gets its tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkerMode {
    /// The worker requests tasks when it has room.
    Pull = 1,
    /// The service sends tasks without waiting for a request.
    Push = 2,
}

/// A worker's identity and capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registration<'a> {
    /// The worker's protocol version.
    pub version: u16,
    /// The worker's ID, which is constant for the life of its process.
    pub worker: Uuid,
    /// How the worker gets tasks.
    pub mode: WorkerMode,
    /// How many tasks run at once.
    pub slots: u16,
    /// How many extra tasks the worker queues, so that a slot need not wait for its next task.
    pub window: u16,
    /// The worker's process ID.
    pub pid: u32,
    /// The worker's Python version, such as `3.11.7`.
    pub python: &'a str,
    /// The worker's dill version, such as `0.3.8`. It is empty if dill is not installed.
    pub dill: &'a str,
    /// The authentication token. It is empty if none is required.
    pub token: &'a str,
    /// A bit set of the active sandbox restrictions, indexed as in `restrictions.rs`.
    pub restrictions: u16,
    /// If some sandbox restrictions could not be enabled, this message explains why to the operator.
    pub remarks: &'a str,
}

impl<'a> Registration<'a> {
    pub(super) fn read(body: &mut BodyReader<'a>) -> Result<Self, InvalidBody> {
        let mut registration = Self {
            version: 1,
            worker: body.uuid()?,
            mode: match body.byte()? {
                1 => WorkerMode::Pull,
                2 => WorkerMode::Push,
                _ => return Err("the worker's mode is neither pull nor push"),
            },
            slots: match body.u16()? {
                0 => return Err("the worker has no slots"),
                slots => slots,
            },
            window: body.u16()?,
            pid: body.u32()?,
            python: body.text()?,
            dill: body.text()?,
            token: body.text()?,
            restrictions: body.u16()?,
            remarks: body.text()?,
        };
        registration.version += (registration.restrictions & VERSION_BITS).leading_ones() as u16;
        registration.restrictions &= !VERSION_BITS;
        Ok(registration)
    }

    pub(super) fn write(&self, frame: &mut FrameWriter<'_>) {
        frame.uuid(self.worker).byte(self.mode as u8).u16(self.slots).u16(self.window).u32(self.pid);
        let version = !(u16::MAX >> (self.version - 1));
        frame
            .text(self.python)
            .text(self.dill)
            .text(self.token)
            .u16(self.restrictions | version)
            .text(self.remarks);
    }
}
