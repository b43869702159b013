//! The definition of a schedule, as the API receives it and the log stores it.

use serde::{Deserialize, Serialize};
use timetable::{Timetable, check_schedule, is_reboot};

/// After a gap of up to this length, Debian's cron starts all runs that it has missed.
const CRON_SHORT_GAP_MS: u64 = 5 * 60 * 1000;

/// After a gap of up to this length, it starts those at fixed times of day.
const CRON_LONG_GAP_MS: u64 = 3 * 3600 * 1000;

/// The default for `missed_after_s`. It is longer than an election or a restart, so that neither causes a scheduled start to be missed.
const MISSED_AFTER_S: u64 = 60;
const MISSED_AFTER_MAX_S: u64 = 7 * 24 * 3600;
const WARN_AFTER_MAX_S: u64 = 366 * 24 * 3600;

/// The policy for an occurrence that is due while an earlier run of its schedule has not ended.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OverlapPolicy {
    #[default]
    Skip,
    Allow,
    Queue,
    Replace,
}

/// The policy for occurrences that the cluster could not start in time. It selects which of them are started late.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum MissedPolicy {
    #[default]
    Latest,
    Skip,
    All,
}

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(default, deny_unknown_fields, expecting = "an object with \"cron\"")]
pub(crate) struct ScheduleSpec {
    pub(crate) cron: String,
    pub(crate) timezone: String,
    /// The jobs to run. Their prerequisites are included automatically. `None` selects all jobs of the file that defines the schedule.
    pub(crate) jobs: Option<Vec<String>>,
    /// Whether a run also includes the jobs that depend on `jobs`.
    pub(crate) dependents: bool,
    pub(crate) overlap: OverlapPolicy,
    pub(crate) missed: MissedPolicy,
    /// The `missed` policy applies to an occurrence that is at least this many seconds late.
    pub(crate) missed_after_s: u64,
    /// The webhook that is notified of missed runs. It is also the webhook of each job in the schedule that does not set its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) notify: Option<String>,
    /// The webhook that is called after each successful run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ping: Option<String>,
    /// A run that has not ended after this many seconds is reported. The default depends on earlier runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) warn_after_s: Option<u64>,
}

impl Default for ScheduleSpec {
    fn default() -> Self {
        Self {
            cron: String::new(),
            timezone: "UTC".into(),
            jobs: None,
            dependents: false,
            overlap: OverlapPolicy::default(),
            missed: MissedPolicy::default(),
            missed_after_s: MISSED_AFTER_S,
            notify: None,
            ping: None,
            warn_after_s: None,
        }
    }
}

impl ScheduleSpec {
    /// Validates all fields except the names of the jobs.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.cron.is_empty() {
            return Err("it needs a \"cron\" expression, such as \"0 2 * * *\"".into());
        }
        if !(1..=MISSED_AFTER_MAX_S).contains(&self.missed_after_s) {
            return Err(format!("\"missed_after_s\" has to be from 1 to {MISSED_AFTER_MAX_S}"));
        }
        if self.warn_after_s.is_some_and(|seconds| !(1..=WARN_AFTER_MAX_S).contains(&seconds)) {
            return Err(format!("\"warn_after_s\" has to be from 1 to {WARN_AFTER_MAX_S}"));
        }
        check_schedule(&self.cron, &self.timezone)
    }

    /// Returns a copy that starts the overdue occurrences, if cron would start them after its clock has jumped forward by `gap_ms`.
    pub(crate) fn catching_up_like_cron(&self, gap_ms: u64) -> Option<Self> {
        let has_fixed_times = || self.timetable().is_ok_and(|timetable| timetable.has_fixed_times);
        let catches_up = gap_ms <= CRON_SHORT_GAP_MS || (gap_ms <= CRON_LONG_GAP_MS && has_fixed_times());
        (self.missed == MissedPolicy::Skip && catches_up)
            .then(|| Self { missed: MissedPolicy::All, ..self.clone() })
    }

    pub(crate) fn is_reboot(&self) -> bool {
        is_reboot(&self.cron)
    }

    pub(crate) fn timetable(&self) -> Result<Timetable, String> {
        Timetable::parse(&self.cron, &self.timezone)
    }

    pub(crate) fn has_same_times(&self, other: &Self) -> bool {
        self.cron == other.cron && self.timezone == other.timezone
    }
}
