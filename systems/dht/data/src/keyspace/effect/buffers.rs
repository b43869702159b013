//! Encoded effects on their way to the log. They stay in the buffers into which their cores have written them.

use smallvec::SmallVec;

/// Short buffers are joined up to this size, which bounds the number of buffers that wait for a slow disk.
const JOINED_MAX: usize = 1024;

/// A sequence of effects, which is the concatenation of some buffers. No buffer ends between an `Effect::Key` and the changes of its key.
#[derive(Debug, Default)]
pub struct EffectBuffers {
    buffers: SmallVec<Vec<u8>, 1>,
    length: usize,
}

impl EffectBuffers {
    /// Returns the number of bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.length
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    #[inline]
    pub fn buffers(&self) -> &[Vec<u8>] {
        &self.buffers
    }

    pub fn push(&mut self, effects: Vec<u8>) {
        self.length += effects.len();
        match self.buffers.last_mut() {
            _ if effects.is_empty() => {}
            Some(last) if last.len() + effects.len() <= JOINED_MAX => last.extend_from_slice(&effects),
            _ => self.buffers.push(effects),
        }
    }

    pub fn append(&mut self, later: Self) {
        later.buffers.into_iter().for_each(|effects| self.push(effects));
    }
}
