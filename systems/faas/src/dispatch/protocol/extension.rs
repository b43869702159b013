//! The frames of kind 11 and above. The service sends them only after its welcome, and the worker only after its registration.
//!
//! To add a frame, add a variant to [`Extension`] with the next kind. The previous release cannot read that frame, so also define a new
//! protocol version, and send the frame only to a peer that has it.

use super::frame_writer::FrameWriter;
use super::{Item, items};
use crate::encoding::{BodyReader, InvalidBody};
use crate::live_output::WINDOW_BYTES;
use crate::uuid::Uuid;

const HELD: u8 = 11;
const JOIN: u8 = 12;
const RESUMED: u8 = 13;
const ENVIRONMENT: u8 = 14;
const INPUTS: u8 = 15;
const OUTPUT: u8 = 16;
const BLOCKED: u8 = 17;

/// A frame of kind 11 or above. Its fields are encoded in the order of their
/// declaration. A list fills the rest of the body and, unless noted, has at most [`ITEMS_MAX`](super::ITEMS_MAX) items.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extension<'a> {
    /// Kind 11, from the worker: the attempts that the worker still holds from earlier connections (sessions), as task IDs and attempt
    /// numbers. These frames precede `Join`.
    Held(Vec<(Uuid, u32)>),
    /// Kind 12, from the worker: completes its registration. The worker gets no tasks before it has sent this frame.
    Join {
        /// The worker's labels.
        labels: Vec<&'a str>,
    },
    /// Kind 13, from the service: the answer for one attempt in `Held`.
    Resumed {
        /// The task and the number of the attempt.
        attempt: (Uuid, u32),
        /// If this is set, the attempt now belongs to this session. Otherwise the worker drops it without a report.
        is_granted: bool,
    },
    /// Kind 14, from the service: any number of environment variables, as byte strings of names and values. They belong
    /// to the function whose code is sent next.
    Environment(Vec<(&'a str, &'a str)>),
    /// Kind 15, from the service: the next *inputs* of a task, which are results of other tasks. All inputs precede their task, and the
    /// inputs of different tasks are not interleaved.
    Inputs {
        /// The task and the number of the attempt.
        attempt: (Uuid, u32),
        /// The index of the first input in this frame.
        first: u32,
        /// Each input's pickled value, and the hashes of its large parts, which are sent in DATA frames. If the value is empty here, it was
        /// itself sent in DATA frames, and the last hash identifies it.
        inputs: Vec<(&'a [u8], &'a [[u8; 32]])>,
    },
    /// Kind 16, from the worker: new output of a running task.
    Output {
        /// The task and the number of the attempt.
        attempt: (Uuid, u32),
        /// The position of the text in the attempt's output, in bytes.
        offset: u64,
        /// The output, as a byte string of at most 256 KiB.
        text: &'a str,
    },
    /// Kind 17, from the worker: how many of its tasks wait for other tasks, and therefore do not occupy a slot.
    Blocked(u32),
}

impl<'a> Extension<'a> {
    pub(super) fn read(kind: u8, mut body: BodyReader<'a>) -> Result<Self, InvalidBody> {
        let frame = match kind {
            HELD => Self::Held(read_list(&mut body)?),
            JOIN => Self::Join { labels: read_list(&mut body)? },
            RESUMED => Self::Resumed { attempt: Item::read(&mut body)?, is_granted: body.flag()? },
            ENVIRONMENT => {
                let mut variables = Vec::new();
                while !body.0.is_empty() {
                    variables.push((read_long_text(&mut body)?, read_long_text(&mut body)?));
                }
                Self::Environment(variables)
            }
            INPUTS => Self::Inputs {
                attempt: Item::read(&mut body)?,
                first: body.u32()?,
                inputs: read_list(&mut body)?,
            },
            OUTPUT => match (Item::read(&mut body)?, body.u64()?, read_long_text(&mut body)?) {
                (attempt, offset, text) if text.len() <= WINDOW_BYTES => {
                    Self::Output { attempt, offset, text }
                }
                _ => return Err("it has too much output"),
            },
            BLOCKED => Self::Blocked(body.u32()?),
            _ => return Err("its kind is unknown"),
        };
        body.end()?;
        Ok(frame)
    }

    /// Encodes the frame. The caller must have limited its body to [`BODY_MAX`](super::BODY_MAX) bytes.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut frame = FrameWriter::with_kind(&mut bytes, self.kind());
        self.write(&mut frame);
        frame.end();
        bytes
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Held(_) => HELD,
            Self::Join { .. } => JOIN,
            Self::Resumed { .. } => RESUMED,
            Self::Environment(_) => ENVIRONMENT,
            Self::Inputs { .. } => INPUTS,
            Self::Output { .. } => OUTPUT,
            Self::Blocked(_) => BLOCKED,
        }
    }

    fn write(&self, frame: &mut FrameWriter<'_>) {
        match self {
            Self::Held(attempts) => {
                for (task, number) in attempts {
                    frame.uuid(*task).u32(*number);
                }
            }
            Self::Join { labels } => {
                for label in labels {
                    frame.text(label);
                }
            }
            Self::Resumed { attempt: (task, number), is_granted } => {
                frame.uuid(*task).u32(*number).byte(u8::from(*is_granted));
            }
            Self::Output { attempt: (task, number), offset, text } => {
                frame.uuid(*task).u32(*number).u64(*offset).bytes(text.as_bytes());
            }
            Self::Blocked(count) => {
                frame.u32(*count);
            }
            Self::Environment(variables) => {
                for (name, value) in variables {
                    frame.bytes(name.as_bytes()).bytes(value.as_bytes());
                }
            }
            Self::Inputs { attempt: (task, number), first, inputs } => {
                frame.uuid(*task).u32(*number).u32(*first);
                for (value, data) in inputs {
                    frame.bytes(value).hashes(data);
                }
            }
        }
    }
}

fn read_list<'a, T: Item<'a>>(body: &mut BodyReader<'a>) -> Result<Vec<T>, InvalidBody> {
    items(BodyReader(core::mem::take(&mut body.0))).map(Iterator::collect)
}

fn read_long_text<'a>(body: &mut BodyReader<'a>) -> Result<&'a str, InvalidBody> {
    core::str::from_utf8(body.bytes()?).map_err(|_| "text is not UTF-8")
}

impl<'a> Item<'a> for &'a str {
    fn read(body: &mut BodyReader<'a>) -> Result<Self, InvalidBody> {
        body.text()
    }
}

impl<'a> Item<'a> for (&'a [u8], &'a [[u8; 32]]) {
    fn read(body: &mut BodyReader<'a>) -> Result<Self, InvalidBody> {
        Ok((body.bytes()?, body.hashes()?))
    }
}
