//! Registered functions. Every core knows all of them, because there are few and each is called often.

use crate::pickle;
use crate::uuid::Uuid;
use machine::{Blob, CoreId, Instant};
use std::collections::BTreeMap;

#[derive(Clone, Debug)]
pub(crate) struct Function {
    /// The function's name, as chosen by its author.
    pub name: Box<str>,
    /// The pickled callable.
    pub code: Blob,
    /// The Python version that pickled the function by value, such as `3.11`. It is `None` if any version can load the
    /// function, or if the client gave no version.
    pub python: Option<Box<str>>,
    /// The pickle protocol version, or `None` if the code is not a valid pickle.
    pub protocol: Option<u8>,
    /// A moving average of its run time on this core's workers, in microseconds.
    pub run_us: Option<u64>,
    /// When the function was registered, or last called on this core.
    pub used: Instant,
    /// The core that is about to remove the function. While this is set, calls are rejected.
    pub retired_by: Option<CoreId>,
}

#[derive(Debug, Default)]
pub(crate) struct Functions(BTreeMap<Uuid, Function>);

impl Functions {
    pub(crate) fn add(&mut self, id: Uuid, name: &str, python: &str, code: Blob, now: Instant) {
        let protocol = pickle::inspect(&code).ok().map(|pickle| pickle.protocol);
        let (name, python) = (name.into(), version(python));
        let function = Function { name, code, python, protocol, run_us: None, used: now, retired_by: None };
        self.0.insert(id, function);
    }

    pub(crate) fn remove(&mut self, id: Uuid) {
        self.0.remove(&id);
    }

    /// Restores a function's Python version during recovery.
    pub(crate) fn set_python(&mut self, id: Uuid, python: &str) {
        if let Some(function) = self.0.get_mut(&id) {
            function.python = version(python);
        }
    }

    /// Finds a registered function with the same name, Python version and code.
    pub(crate) fn find(&self, name: &str, python: &str, code: &[u8]) -> Option<Uuid> {
        let is_match = |function: &Function| {
            function.retired_by.is_none()
                && *function.code == *code
                && *function.name == *name
                && function.python == version(python)
        };
        self.iter().find(|(_, function)| is_match(function)).map(|(id, _)| id)
    }

    pub(crate) fn get(&self, id: Uuid) -> Option<&Function> {
        self.0.get(&id)
    }

    pub(crate) fn get_mut(&mut self, id: Uuid) -> Option<&mut Function> {
        self.0.get_mut(&id)
    }

    /// Whether the function exists and is not being evicted.
    pub(crate) fn can_be_called(&self, id: Uuid) -> bool {
        self.get(id).is_some_and(|function| function.retired_by.is_none())
    }

    /// Records that the function was called at `now`.
    pub(crate) fn mark_used(&mut self, id: Uuid, now: Instant) {
        if let Some(function) = self.get_mut(id) {
            function.used = now;
        }
    }

    /// Returns the function's mean run time in microseconds, or `None` before its first run.
    pub(crate) fn run_us(&self, id: Uuid) -> Option<u64> {
        self.get(id).and_then(|function| function.run_us)
    }

    /// Adds a run to the function's moving average.
    pub(crate) fn record_run(&mut self, id: Uuid, micros: u64) {
        if let Some(function) = self.0.get_mut(&id) {
            let mean = function.run_us.map_or(micros, |mean| mean - mean / 8 + micros / 8);
            // A run that is much slower than the mean replaces the mean. The function then stops counting as short, so
            // other tasks are not queued behind its next run.
            function.run_us = Some(if micros > mean * 16 { micros } else { mean });
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Uuid, &Function)> {
        self.0.iter().map(|(id, function)| (*id, function))
    }
}

fn version(python: &str) -> Option<Box<str>> {
    Some(python).filter(|python| !python.is_empty()).map(Box::from)
}
