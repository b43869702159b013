//! The settings that a job has left open, so that it runs as it would under cron.
//!
//! The fields of [`JobSpec`] always hold a number, and the option `unset` lists those that are no limit. A job without that option has all
//! three limits and a private directory, like every job that release 0.1.6 or an earlier one has stored. A node of such a release ignores
//! the option. The numbers are therefore chosen so that it runs the job with as few limits as it can.

use super::spec::{CPU, EARLIER_MEMORY_MB};
use super::{JobOptions, JobSpec, Size};
use core::time::Duration;
use serde_json::{Map, Value, json};

const UNSET: &str = "unset";

/// The time limit that releases up to 0.1.6 gave to a job without its own.
const EARLIER_TIMEOUT_S: u64 = 60;

/// A job without a time limit counts as long after this time.
const LONG_AFTER: Duration = Duration::from_secs(3600);

/// A setting that restricts a job.
#[derive(Clone, Copy)]
pub(crate) enum Restriction {
    Timeout,
    Cpu,
    Memory,
    PrivateDirectory,
}

impl Restriction {
    pub(crate) const ALL: [Self; 4] = [Self::Timeout, Self::Cpu, Self::Memory, Self::PrivateDirectory];

    /// Returns the setting's field in the API. These names are also stored.
    pub(crate) const fn field(self) -> &'static str {
        match self {
            Self::Timeout => "timeout_s",
            Self::Cpu => "cpu",
            Self::Memory => "memory_mb",
            Self::PrivateDirectory => "private_directory",
        }
    }

    fn earlier_default(self) -> Value {
        match self {
            Self::Timeout => json!(EARLIER_TIMEOUT_S),
            Self::Cpu => json!(CPU),
            Self::Memory => json!(EARLIER_MEMORY_MB),
            Self::PrivateDirectory => json!(true),
        }
    }
}

/// Writes the defaults of release 0.1.6 into the JSON of a job, so that the job keeps them when it is stored again.
pub fn add_earlier_defaults(job: &mut Value) {
    let Some(fields) = job.as_object_mut() else { return };
    for each in Restriction::ALL {
        fields.entry(each.field()).or_insert_with(|| each.earlier_default());
    }
}

impl JobSpec {
    /// Records the restrictions that the submitted `fields` lack.
    pub(crate) fn record_unset(&mut self, fields: &Map<String, Value>) {
        let is_unset = |each: &Restriction| fields.get(each.field()).is_none_or(|value| *value == false);
        let unset: Vec<&str> =
            Restriction::ALL.into_iter().filter(is_unset).map(Restriction::field).collect();
        if [Restriction::Cpu, Restriction::Memory].iter().all(is_unset) && !fields.contains_key("soft_limits")
        {
            let was_imported = self.is_imported();
            self.set_options(&JobOptions { soft_limits: true, ..self.options() });
            // `soft_limits` is one of the marks of the earliest imports.
            if self.is_imported() != was_imported {
                self.set_options(&JobOptions { like_cron: Some(false), ..self.options() });
            }
        }
        if !unset.is_empty() {
            self.set_option(UNSET, unset.join(","));
        }
    }

    pub(crate) fn has(&self, restriction: Restriction) -> bool {
        self.option(UNSET).is_none_or(|unset| unset.split(',').all(|field| field != restriction.field()))
    }

    pub(crate) fn time_limit(&self) -> Option<Duration> {
        self.has(Restriction::Timeout).then(|| Duration::from_millis(self.timeout_ms))
    }

    /// Whether a job that has been running for this time may never end.
    pub(crate) fn is_long(&self, ran: Duration) -> bool {
        ran >= LONG_AFTER && !self.has(Restriction::Timeout)
    }

    /// Returns the resources that the job reserves. As under cron, a job of a job file reserves only those that it names, and an imported
    /// job only if its owner has raised its size. Other jobs come in any number, so each reserves a CPU by default.
    pub(crate) fn size(&self) -> Size {
        let has_cpu = self.has(Restriction::Cpu) || !self.is_of_run();
        let size = Size {
            cpu_milli: if has_cpu { self.cpu_milli } else { 0 },
            memory_mb: if self.has(Restriction::Memory) { self.memory_mb } else { 0 },
        };
        let is_free = size.fits_in(Size::IMPORTED) && self.is_imported() && !self.is_element();
        if is_free { Size::default() } else { size }
    }

    /// Whether release 0.1.6 would have stored the submission `again` as this job.
    pub(super) fn is_earlier_form_of(&self, again: &Self) -> bool {
        let (mut own, mut other) = (self.clone(), again.clone());
        other.remove_option(UNSET);
        if !again.has(Restriction::Timeout) {
            other.timeout_ms = EARLIER_TIMEOUT_S * 1000;
        }
        let has_size = again.has(Restriction::Cpu) || again.has(Restriction::Memory);
        for spec in [&mut own, &mut other] {
            let options = spec.options();
            spec.set_options(&JobOptions { soft_limits: options.soft_limits && has_size, ..options });
        }
        own == other
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::submission::parse_value;
    use crate::job::JobId;
    use machine::Limit;

    fn spec(mut job: Value) -> JobSpec {
        job["program"] = "true".into();
        parse_value(&job).expect("the job should be valid")
    }

    #[test]
    fn a_job_has_only_the_limits_that_it_names() {
        let limits = |job| spec(job).command("id", 1, "/").limits[1..].to_vec();
        assert_eq!(limits(json!({})), []);
        assert_eq!(limits(json!({"timeout_s": 5})), []);
        assert_eq!(limits(json!({"cpu": 2})), []);
        assert_eq!(limits(json!({"timeout_s": 5, "memory_mb": 64})), [Limit::ResidentMemory(64 << 20)]);
        assert_eq!(limits(json!({"timeout_s": 5, "cpu": 2})), [Limit::Cpu(Duration::from_secs(31))]);
        assert_eq!(spec(json!({})).time_limit(), None);
    }

    #[test]
    fn only_a_job_of_a_run_reserves_no_cpu_by_default() {
        let mut job = spec(json!({}));
        assert_eq!(job.size(), Size { cpu_milli: 1000, memory_mb: 0 });
        job.set_run(JobId(1));
        assert_eq!(job.size(), Size::default());
        assert_eq!(job.idle_element(JobId(2)).size(), Size { cpu_milli: 1000, memory_mb: 0 });
    }

    #[test]
    fn a_job_of_an_earlier_release_keeps_its_limits_and_matches_its_resubmission() {
        let mut explicit = json!({});
        add_earlier_defaults(&mut explicit);
        let stored =
            JobSpec::parse(br#"{"program":"true","timeout_s":60}"#).expect("the job should be valid");
        assert_eq!(spec(explicit), stored);
        assert!(Restriction::ALL.into_iter().all(|each| stored.has(each)));
        assert!(stored.is_same(&spec(json!({}))) && stored.is_same(&spec(json!({"timeout_s": 60}))));
        assert!(!stored.is_same(&spec(json!({"timeout_s": 61}))));
        assert!(!spec(json!({"timeout_s": 60})).is_same(&spec(json!({}))));
    }
}
