//! Holds the whole output of running and recent attempts in memory.
//!
//! A job's result has only the beginning and the end of a long stream, because every node stores it. A client that waits for the job
//! fetches the rest from here.

use super::AttemptId;
use super::output::PART_BYTES;
use core::time::Duration;
use machine::Instant;
use std::collections::BTreeMap;

/// A stream that grows beyond this size is dropped.
const STREAM_BYTES_MAX: usize = 16 << 20;

/// The limit for all attempts together. The attempts that ended first are dropped to make room, and then the stream that needs the room.
const BYTES_MAX: usize = 64 << 20;

/// How long the output is held after its attempt has ended.
const HOLD_FOR: Duration = Duration::from_mins(10);

#[derive(Debug)]
struct Held {
    /// Standard output and standard error. A stream that has been dropped is `None`.
    streams: [Option<Vec<u8>>; 2],
    ended_at: Option<Instant>,
}

impl Held {
    fn sizes(&self) -> impl Iterator<Item = usize> {
        self.streams.iter().flatten().map(Vec::len)
    }
}

#[derive(Debug, Default)]
pub(crate) struct WholeOutputs {
    all: BTreeMap<AttemptId, Held>,
    bytes: usize,
}

impl WholeOutputs {
    /// Returns everything that an attempt has printed to standard output and standard error, for each stream that is still held.
    pub(crate) fn of(&self, id: AttemptId) -> [Option<&[u8]>; 2] {
        self.all.get(&id).map_or([None; 2], |held| held.streams.each_ref().map(Option::as_deref))
    }

    pub(super) fn append(&mut self, id: AttemptId, printed: [Vec<u8>; 2]) {
        for (index, bytes) in printed.into_iter().enumerate().filter(|(_, bytes)| !bytes.is_empty()) {
            let empty = || Held { streams: [Some(Vec::new()), Some(Vec::new())], ended_at: None };
            let Some(mut stream) = self.all.entry(id).or_insert_with(empty).streams[index].take() else {
                continue;
            };
            self.bytes -= stream.len();
            let size = stream.len() + bytes.len();
            if size <= STREAM_BYTES_MAX
                && self.make_room(size)
                && let Some(held) = self.all.get_mut(&id)
            {
                stream.extend_from_slice(&bytes);
                held.streams[index] = Some(stream);
                self.bytes += size;
            }
        }
    }

    fn make_room(&mut self, size: usize) -> bool {
        while self.bytes + size > BYTES_MAX {
            let oldest = self.all.iter().filter_map(|(id, held)| Some((held.ended_at?, *id))).min();
            let Some((_, id)) = oldest else { return false };
            self.remove(id);
        }
        true
    }

    pub(super) fn remove(&mut self, id: AttemptId) {
        self.bytes -= self.all.remove(&id).map_or(0, |held| held.sizes().sum());
    }

    /// Drops the output of attempts that have ended, once it has expired or if the result has all of it.
    pub(super) fn expire(&mut self, now: Instant, has_ended: impl Fn(&AttemptId) -> bool) {
        let is_over = |id: &AttemptId, held: &mut Held| {
            has_ended(id)
                && (now.since(*held.ended_at.get_or_insert(now)) >= HOLD_FOR
                    || held.sizes().all(|size| size <= 2 * PART_BYTES))
        };
        self.bytes -=
            self.all.extract_if(.., is_over).map(|(_, held)| held.sizes().sum::<usize>()).sum::<usize>();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::JobId;

    fn print(outputs: &mut WholeOutputs, job: u64, bytes: usize) {
        outputs.append((JobId(job), 1), [vec![b'x'; bytes], Vec::new()]);
    }

    fn held(outputs: &WholeOutputs, job: u64) -> Option<usize> {
        outputs.of((JobId(job), 1))[0].map(<[u8]>::len)
    }

    #[test]
    fn stream_over_the_limit_stays_dropped() {
        let mut outputs = WholeOutputs::default();
        print(&mut outputs, 1, STREAM_BYTES_MAX);
        assert_eq!(held(&outputs, 1), Some(STREAM_BYTES_MAX));
        print(&mut outputs, 1, 1);
        print(&mut outputs, 1, 1);
        assert_eq!((held(&outputs, 1), outputs.bytes), (None, 0));
    }

    #[test]
    fn only_ended_attempts_make_room() {
        let mut outputs = WholeOutputs::default();
        (1..=5).for_each(|job| print(&mut outputs, job, BYTES_MAX / 4));
        outputs.expire(Instant::ZERO, |(job, _)| job.0 == 2);
        print(&mut outputs, 6, 1);
        let is_held = [1, 2, 3, 4, 5, 6].map(|job| held(&outputs, job).is_some());
        assert_eq!(is_held, [true, false, true, true, false, true]);
    }

    #[test]
    fn short_output_is_dropped_at_the_end_and_long_output_later() {
        let mut outputs = WholeOutputs::default();
        print(&mut outputs, 1, 2 * PART_BYTES);
        print(&mut outputs, 2, 2 * PART_BYTES + 1);
        outputs.expire(Instant::ZERO, |_| true);
        assert_eq!((held(&outputs, 1), held(&outputs, 2)), (None, Some(2 * PART_BYTES + 1)));
        outputs.expire(Instant::ZERO + HOLD_FOR, |_| true);
        assert_eq!((outputs.all.len(), outputs.bytes), (0, 0));
    }
}
