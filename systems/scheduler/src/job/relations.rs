//! A job's relations to other jobs: its prerequisites, its run and its array. A *run* is a group of jobs that were started together. An
//! *array* is a job whose program runs once for each index, and each of these executions is a job of its own, called an *element*.
//!
//! The state machine records them as [options](JobSpec::option) when it accepts the job, so snapshots contain them.

use super::{Job, JobEvent, JobId, JobOptions, JobSpec, JobState};

/// The option that lists the IDs of the prerequisites. An ID has the prefix [`ANY`] if that prerequisite only has to end, and need not
/// succeed.
pub(super) const NEEDS: &str = "needs";
const ANY: &str = "~";
const RUN: &str = "run";
const ELEMENT_OF: &str = "element_of";

/// The name of a skipped job's state and of its last event. The job is stored as [`JobState::Cancelled`].
pub(crate) const SKIPPED: &str = "skipped";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Prerequisite {
    pub(crate) id: JobId,
    /// Whether the prerequisite only has to end. Otherwise it has to succeed.
    pub(crate) is_any: bool,
}

impl JobId {
    /// Returns the ID of an element of this array. The IDs are consecutive, so that elements are stored in order.
    pub(crate) fn element(self, index: u32) -> Self {
        Self(self.0.saturating_add(1 + u64::from(index)))
    }

    /// Returns the index for which `array.element(index)` is this ID.
    pub(crate) fn index_in(self, array: Self) -> Option<u32> {
        self.0.checked_sub(array.0)?.checked_sub(1)?.try_into().ok()
    }

    /// Parses an ID, or `ID.INDEX` for an element of an array.
    pub(crate) fn parse_reference(text: &str) -> Option<Self> {
        match text.split_once('.') {
            Some((array, index)) => Some(Self::parse(array)?.element(index.parse().ok()?)),
            None => Self::parse(text),
        }
    }
}

impl JobSpec {
    pub(crate) fn is_element(&self) -> bool {
        self.option(ELEMENT_OF).is_some()
    }

    /// Whether the job belongs to a run. The elements of an array do not.
    pub(crate) fn is_of_run(&self) -> bool {
        self.option(RUN).is_some()
    }

    pub(crate) fn set_run(&mut self, run: JobId) {
        self.set_option(RUN, run.to_string());
    }

    /// Records the prerequisites. If a prerequisite is listed in both `after` and `after_any`, it has to succeed.
    pub(crate) fn set_prerequisites(&mut self, mut all: Vec<Prerequisite>) {
        all.sort_unstable();
        all.dedup_by_key(|each| each.id);
        if !all.is_empty() {
            let words = all.iter().map(|each| format!("{}{}", if each.is_any { ANY } else { "" }, each.id));
            self.set_option(NEEDS, words.collect::<Vec<_>>().join(","));
        }
    }

    /// Returns the specification without the relations that the state machine has added.
    pub(crate) fn without_relations(&self) -> Self {
        let mut spec = self.clone();
        spec.remove_option(NEEDS);
        spec.remove_option(RUN);
        spec
    }

    /// Returns the specification that is stored for an element of this array while the element has no worker. The result has the options
    /// and limits. It omits the program and its input, which are stored only once, with the array.
    pub(crate) fn idle_element(&self, array: JobId) -> Self {
        let mut spec = Self {
            program: String::new(),
            interpreter: Vec::new(),
            args: Vec::new(),
            stdin: String::new(),
            ..self.without_relations()
        };
        spec.env.retain(|(name, _)| name.starts_with('='));
        spec.set_options(&JobOptions {
            after: Vec::new(),
            after_any: Vec::new(),
            array: None,
            ..self.options()
        });
        spec.set_option(ELEMENT_OF, array.to_string());
        spec
    }

    /// Returns the specification with which a worker runs an element of this array.
    pub(crate) fn runnable_element(&self, idle: &Self, array: JobId, index: u32) -> Self {
        let mut spec = self.clone();
        spec.env.retain(|(name, _)| !name.starts_with('=') && name != "ARRAY_ID" && name != "ARRAY_INDEX");
        spec.env.extend(idle.env.iter().cloned());
        spec.env.push(("ARRAY_ID".into(), array.to_string()));
        spec.env.push(("ARRAY_INDEX".into(), index.to_string()));
        spec
    }
}

impl Job {
    /// Returns the job's direct prerequisites. The prerequisites of an array element are recorded on the array's job instead.
    pub(crate) fn prerequisites(&self) -> impl Iterator<Item = Prerequisite> {
        self.spec.option(NEEDS).into_iter().flat_map(|list| list.split(',')).filter_map(|word| {
            Some(Prerequisite {
                id: JobId::parse(word.trim_start_matches(ANY))?,
                is_any: word.starts_with(ANY),
            })
        })
    }

    /// Returns the job's run. The run of an array element is recorded on the array's job instead.
    pub(crate) fn run(&self) -> Option<JobId> {
        JobId::parse(self.spec.option(RUN)?)
    }

    /// Returns the job's array and index, if the job is an element of an array.
    pub(crate) fn element(&self) -> Option<(JobId, u32)> {
        let array = JobId::parse(self.spec.option(ELEMENT_OF)?)?;
        Some((array, self.id.index_in(array)?))
    }

    /// Returns the event that put the job into its current state.
    pub(crate) fn last_transition(&self) -> Option<&JobEvent> {
        self.history.iter().rfind(|event| event.what != "late")
    }

    /// Returns why the job was skipped, or `None` if it is in another state.
    pub(crate) fn skip_cause(&self) -> Option<&str> {
        self.last_transition().filter(|event| event.what == SKIPPED).map(|event| event.why.as_str())
    }

    /// Returns the state that users see. It differs from `state` for a skipped job, and for an array that has started.
    pub(crate) fn state_name(&self) -> &'static str {
        let running = JobState::Running.name();
        match self.state {
            JobState::Cancelled if self.skip_cause().is_some() => SKIPPED,
            JobState::Accepted if self.last_transition().is_some_and(|event| event.what == running) => {
                running
            }
            state => state.name(),
        }
    }

    /// Returns the job's name and ID, for messages.
    pub(crate) fn title(&self) -> String {
        self.spec.option("name").map_or_else(|| self.id.to_string(), |name| format!("{name} ({})", self.id))
    }
}
