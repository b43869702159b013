//! Registered functions. Every core knows all of them, because there are few and each is called often.

mod rate_limit;
mod retry_filter;

pub(crate) use rate_limit::{INTERVAL_US_MAX, RateLimit};
pub(crate) use retry_filter::{
    RETRY_REQUEST, RetryFilter, requested_delay, requested_payload, split_classes,
};

use crate::apps;
use crate::encoding::{BodyReader, InvalidBody, write_text};
use crate::pickle;
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Blob, CoreId, Instant};
use state::hash::hash64;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The sizes of the fixed fields in the encoding of a function, and of the length of each text in its settings.
const FUNCTION_BYTES: usize = 16;
const LENGTH_BYTES: usize = 2;

/// Takes the place of the queue in encoded settings that have a rate limit or a retry filter. Four further texts follow it.
/// The marker is stored data, so its wording must not change.
const EXTENDED: &str = "(this function needs a newer faas)";

/// Where and how a function's tasks run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FunctionSettings {
    /// The queue's name. Only workers that have this name as a label run the function.
    pub queue: Option<Box<str>>,
    /// Environment variables, sorted by name. The API never returns their values.
    pub env: Arc<[(Box<str>, Box<str>)]>,
    /// The maximum number of running tasks. The tasks of all functions with the same `limit_key` count towards this limit.
    pub concurrency: Option<u32>,
    /// How often tasks may start. The starts of all functions with the same `limit_key` and any rate limit count towards this limit.
    pub rate_limit: Option<RateLimit>,
    pub retry_filter: RetryFilter,
}

impl FunctionSettings {
    /// Whether a task may have to wait although a slot is free.
    pub(crate) fn is_limited(&self) -> bool {
        self.concurrency.is_some() || self.rate_limit.is_some()
    }

    /// Whether the encoding begins with `EXTENDED`.
    fn are_extended(&self) -> bool {
        self.rate_limit.is_some() || !self.retry_filter.is_empty()
    }

    /// Returns the texts of the encoding.
    fn texts(&self) -> impl Iterator<Item = &str> {
        let rate = self.rate_limit.as_ref().map_or("", |limit| &limit.text);
        let extension = [EXTENDED, rate, &self.retry_filter.retry_on, &self.retry_filter.dont_retry_on];
        let env = self.env.iter().flat_map(|(name, value)| [&**name, &**value]);
        let queue = self.queue.as_deref().unwrap_or_default();
        self.are_extended().then_some(extension).into_iter().flatten().chain([queue]).chain(env)
    }

    /// Encodes the settings. Stored data uses this encoding, so it must not change.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = self.concurrency.unwrap_or(0).to_le_bytes().to_vec();
        self.texts().for_each(|text| write_text(text, &mut bytes));
        bytes
    }

    /// Reverses `to_bytes`.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidBody> {
        let mut rest = BodyReader(bytes);
        let limit = rest.u32()?;
        let mut settings = Self { concurrency: (limit > 0).then_some(limit), ..Self::default() };
        let mut queue = rest.text()?;
        if queue == EXTENDED {
            settings.rate_limit = RateLimit::parse(rest.text()?);
            settings.retry_filter =
                RetryFilter { retry_on: rest.text()?.into(), dont_retry_on: rest.text()?.into() };
            queue = rest.text()?;
        }
        let mut env = Vec::new();
        while !rest.0.is_empty() {
            env.push((rest.text()?.into(), rest.text()?.into()));
        }
        Ok(Self { queue: non_empty(queue), env: env.into(), ..settings })
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Function {
    /// The function's name, as chosen by its author.
    pub name: Box<str>,
    /// The name with its module and class, by which limits tell functions of the same name apart. It may be empty.
    pub qualified_name: Box<str>,
    /// The pickled callable.
    pub code: Blob,
    /// The Python version of the bytecode in the function's pickle, such as `3.11`. The field is `None` if any
    /// version can load the function, or if the client gave no version.
    pub python: Option<Box<str>>,
    pub settings: FunctionSettings,
    /// The pickle protocol version, or `None` if the code is not a valid pickle.
    pub protocol: Option<u8>,
    /// A moving average of the function's run time on this core's workers, in microseconds.
    pub run_us: Option<u64>,
    /// When the function was registered, or last called on this core.
    pub used: Instant,
    /// The core that is about to remove the function. While this is set, calls are rejected.
    pub retired_by: Option<CoreId>,
}

impl Function {
    /// Creates a function. `python` is empty if any version can load it.
    pub(crate) fn new(
        name: &str,
        python: &str,
        code: Blob,
        settings: FunctionSettings,
        now: Instant,
    ) -> Self {
        let protocol = pickle::inspect(&code).ok().map(|pickle| pickle.protocol);
        let python = non_empty(python);
        Self {
            name: name.into(),
            qualified_name: Box::default(),
            code,
            python,
            settings,
            protocol,
            run_us: None,
            used: now,
            retired_by: None,
        }
    }

    /// Returns the text that distinguishes unrelated functions of the same name. `qualifier` in `lua/functions.lua` does the same.
    fn qualifier(&self) -> &str {
        self.settings.queue.as_deref().and_then(apps::app_of).unwrap_or(&self.qualified_name)
    }

    /// Identifies the functions that share their limits: those with the same name, and the same application or qualified name.
    pub(crate) fn limit_key(&self) -> u64 {
        let key = hash64(self.name.as_bytes(), 0);
        match self.qualifier() {
            "" => key,
            qualifier => hash64(qualifier.as_bytes(), key),
        }
    }

    /// Returns the size that counts towards the limit on all functions, which is the length of the function's record in the shared store.
    pub(crate) fn bytes(&self) -> usize {
        let settings: usize = self.settings.texts().map(|text| LENGTH_BYTES + text.len()).sum();
        FUNCTION_BYTES
            + self.name.len()
            + self.python.as_deref().map_or(0, str::len)
            + settings
            + self.code.len()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Functions {
    by_id: BTreeMap<Uuid, Function>,
    /// The names of evicted functions whose results are still stored, so that listings can be filtered by name. They are not logged.
    pub evicted_names: BTreeMap<Uuid, Box<str>>,
    last_use: Instant,
    /// For each `limit_key`, the number of functions with a concurrency limit, if there are any.
    limited_keys: BTreeMap<u64, usize>,
    /// Set when a key is added to `limited_keys`.
    pub has_new_limit: bool,
}

impl Functions {
    pub(crate) fn add(&mut self, id: Uuid, function: Function) {
        let used = function.used;
        self.remove(id);
        if function.settings.concurrency.is_some() {
            let count = self.limited_keys.entry(function.limit_key()).or_default();
            self.has_new_limit |= *count == 0;
            *count += 1;
        }
        self.by_id.insert(id, function);
        self.mark_used(id, used);
    }

    pub(crate) fn remove(&mut self, id: Uuid) -> Option<Function> {
        let function = self.by_id.remove(&id)?;
        if function.settings.concurrency.is_some()
            && let Some((key, count @ 2..)) = self.limited_keys.remove_entry(&function.limit_key())
        {
            self.limited_keys.insert(key, count - 1);
        }
        Some(function)
    }

    /// Restores a function's Python version during recovery.
    pub(crate) fn set_python(&mut self, id: Uuid, python: &str) {
        if let Some(function) = self.by_id.get_mut(&id) {
            function.python = non_empty(python);
        }
    }

    /// Returns the function's name, which is empty if the function has been evicted.
    pub(crate) fn name(&self, id: Uuid) -> &str {
        self.get(id).map_or("", |function| &function.name)
    }

    /// Whether the function has this name, or had it before it was evicted.
    pub(crate) fn is_named(&self, id: Uuid, name: &str) -> bool {
        let own = self.get(id).map(|function| &function.name).or_else(|| self.evicted_names.get(&id));
        own.is_some_and(|own| **own == *name)
    }

    /// Whether any function with this function's `limit_key` has a concurrency limit.
    pub(crate) fn is_counted(&self, id: Uuid) -> bool {
        !self.limited_keys.is_empty()
            && self.get(id).is_some_and(|function| self.limited_keys.contains_key(&function.limit_key()))
    }

    /// Whether a call of `called` cannot be a repetition of a call of `earlier`, which may have been evicted. Other options or other code
    /// make no difference, because a deployment may come between a submission and its repetition.
    pub(crate) fn are_different(&self, earlier: Uuid, called: Uuid) -> bool {
        if apps::FunctionKind::of(earlier) != apps::FunctionKind::of(called) {
            return true;
        }
        self.get(called).is_some_and(|called| match self.get(earlier) {
            Some(earlier) => earlier.limit_key() != called.limit_key(),
            None => self.evicted_names.get(&earlier).is_some_and(|name| *name != called.name),
        })
    }

    /// Finds a registered function with the same name, Python version, code and settings.
    pub(crate) fn find(&self, wanted: &Function) -> Option<Uuid> {
        let is_match = |function: &Function| {
            function.retired_by.is_none()
                && function.code == wanted.code
                && function.name == wanted.name
                && function.qualified_name == wanted.qualified_name
                && function.python == wanted.python
                && function.settings == wanted.settings
        };
        self.iter().find(|(_, function)| is_match(function)).map(|(id, _)| id)
    }

    pub(crate) fn get(&self, id: Uuid) -> Option<&Function> {
        self.by_id.get(&id)
    }

    pub(crate) fn get_mut(&mut self, id: Uuid) -> Option<&mut Function> {
        self.by_id.get_mut(&id)
    }

    /// Whether the function exists and is not being evicted.
    pub(crate) fn can_be_called(&self, id: Uuid) -> bool {
        self.get(id).is_some_and(|function| function.retired_by.is_none())
    }

    /// Records that the function was used at `now`. No two uses get the same time, so the order of eviction does not depend on IDs.
    pub(crate) fn mark_used(&mut self, id: Uuid, now: Instant) {
        if let Some(function) = self.by_id.get_mut(&id) {
            self.last_use = now.max(self.last_use + Duration::from_nanos(1));
            function.used = self.last_use;
        }
    }

    /// Returns the function's mean run time in microseconds, or `None` before its first run.
    pub(crate) fn run_us(&self, id: Uuid) -> Option<u64> {
        self.get(id).and_then(|function| function.run_us)
    }

    /// Adds a run to the function's moving average.
    pub(crate) fn record_run(&mut self, id: Uuid, micros: u64) {
        if let Some(function) = self.by_id.get_mut(&id) {
            let mean = function.run_us.map_or(micros, |mean| mean - mean / 8 + micros / 8);
            // A run that is much slower than the mean replaces the mean. Workers get tasks in advance only while run times are short, so
            // this keeps other tasks from being queued behind the function's next run.
            function.run_us = Some(if micros > mean * 16 { micros } else { mean });
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Uuid, &Function)> {
        self.by_id.iter().map(|(id, function)| (*id, function))
    }
}

fn non_empty(text: &str) -> Option<Box<str>> {
    (!text.is_empty()).then(|| text.into())
}
