//! The first frame that a worker sends, with its identity and capacity.

use super::frame_writer::FrameWriter;
use super::{
    VERSION, VERSION_WITH_APPS, VERSION_WITH_CLASSES, VERSION_WITH_EXTENSIONS, VERSION_WITH_PARTS,
    VERSION_WITH_RETRIES,
};
use crate::encoding::{BodyReader, InvalidBody};
use crate::uuid::Uuid;

/// This bit of the restrictions field means that the worker supports [`VERSION_WITH_PARTS`]. The bit is safe to send to
/// an older service. That service treats the bit as an unknown restriction and never displays it.
const SPEAKS_PARTS: u16 = 1 << 15;

/// Like `SPEAKS_PARTS`, for [`VERSION_WITH_EXTENSIONS`].
const SPEAKS_EXTENSIONS: u16 = 1 << 14;

/// Like `SPEAKS_PARTS`, for [`VERSION_WITH_CLASSES`].
const SPEAKS_CLASSES: u16 = 1 << 13;

/// Like `SPEAKS_PARTS`, for [`VERSION_WITH_APPS`].
const SPEAKS_APPS: u16 = 1 << 12;

/// Like `SPEAKS_PARTS`, for [`VERSION_WITH_RETRIES`].
const SPEAKS_RETRIES: u16 = 1 << 11;

const SPEAKS_ALL: u16 = SPEAKS_PARTS | SPEAKS_EXTENSIONS | SPEAKS_CLASSES | SPEAKS_APPS | SPEAKS_RETRIES;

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
    /// The worker's protocol version, which is at least [`VERSION`].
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
    /// A bit set of the active sandbox restrictions, indexed as in [`RESTRICTIONS`](crate::dispatch::RESTRICTIONS).
    pub restrictions: u16,
    /// If some sandbox restrictions could not be enabled, this message explains why to the operator.
    pub remarks: &'a str,
}

impl<'a> Registration<'a> {
    pub(super) fn read(body: &mut BodyReader<'a>) -> Result<Self, InvalidBody> {
        let mut registration = Self {
            version: VERSION,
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
        if registration.restrictions & SPEAKS_RETRIES != 0 {
            registration.version = VERSION_WITH_RETRIES;
        } else if registration.restrictions & SPEAKS_APPS != 0 {
            registration.version = VERSION_WITH_APPS;
        } else if registration.restrictions & SPEAKS_CLASSES != 0 {
            registration.version = VERSION_WITH_CLASSES;
        } else if registration.restrictions & SPEAKS_EXTENSIONS != 0 {
            registration.version = VERSION_WITH_EXTENSIONS;
        } else if registration.restrictions & SPEAKS_PARTS != 0 {
            registration.version = VERSION_WITH_PARTS;
        }
        registration.restrictions &= !SPEAKS_ALL;
        Ok(registration)
    }

    pub(super) fn write(&self, frame: &mut FrameWriter<'_>) {
        frame.uuid(self.worker).byte(self.mode as u8).u16(self.slots).u16(self.window).u32(self.pid);
        let speaks = match self.version {
            ..=VERSION => 0,
            VERSION_WITH_PARTS => SPEAKS_PARTS,
            VERSION_WITH_EXTENSIONS => SPEAKS_PARTS | SPEAKS_EXTENSIONS,
            VERSION_WITH_APPS => SPEAKS_PARTS | SPEAKS_EXTENSIONS | SPEAKS_CLASSES | SPEAKS_APPS,
            VERSION_WITH_RETRIES => SPEAKS_ALL,
            _ => SPEAKS_PARTS | SPEAKS_EXTENSIONS | SPEAKS_CLASSES,
        };
        frame
            .text(self.python)
            .text(self.dill)
            .text(self.token)
            .u16(self.restrictions | speaks)
            .text(self.remarks);
    }
}
