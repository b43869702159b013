//! Placement: chooses the worker for a job. The workers with enough free resources are ranked by a score that measures
//! how idle they are. Two workers are drawn at random from the better half, and the one with the higher score gets the
//! job.
//!
//! During a burst of jobs, the load that workers have reported is stale, so a naive choice would send every job to the worker that looked
//! idlest. Two measures prevent this. First, a job's declared resources are subtracted from its worker's free resources as soon as the job
//! is assigned. Second, the random draw varies the choice even if the load figures are unchanged (Mitzenmacher, "The Power of Two Choices",
//! 2001).

use crate::job::{Demand, JobSpec, Size};
use crate::resources::Resources;
use crate::state_machine::workers::Workers;
use core::fmt::Write as _;
use machine::Rng;

/// The weights of free CPU, free memory and low pressure (Linux PSI) in a worker's score, in percent.
const WEIGHTS: [u64; 3] = [50, 30, 20];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) worker: u16,
    /// The resources that the worker last reported.
    pub(crate) resources: Resources,
    /// The total CPU that the worker's jobs declare, in thousandths of a CPU.
    pub(crate) assigned_cpu_milli: u64,
    /// The total memory that the worker's jobs declare, in MiB.
    pub(crate) assigned_memory_mb: u64,
    /// The number of the worker's jobs that reserve no CPU. Each counts as one CPU in the score, so that a burst of them is spread too.
    unreserved_jobs: u64,
}

impl Candidate {
    /// Returns a worker without jobs.
    pub(crate) const fn new(worker: u16, resources: Resources) -> Self {
        Self { worker, resources, assigned_cpu_milli: 0, assigned_memory_mb: 0, unreserved_jobs: 0 }
    }

    pub(crate) fn add(&mut self, size: Size) {
        self.assigned_cpu_milli += size.cpu_milli;
        self.assigned_memory_mb += size.memory_mb;
        self.unreserved_jobs += u64::from(size.cpu_milli == 0);
    }

    fn free_cpu_milli(&self) -> u64 {
        let used = self.resources.cpu_milli * self.resources.cpu_used / 1000;
        let expected = self.assigned_cpu_milli + 1000 * self.unreserved_jobs;
        self.resources.cpu_milli.saturating_sub(expected.max(used))
    }

    fn free_memory_mb(&self) -> u64 {
        let used = self.resources.memory_mb * self.resources.memory_used / 1000;
        self.resources.memory_mb.saturating_sub(self.assigned_memory_mb.max(used))
    }

    /// Whether the worker has room for a job of this size. Only declared resources count here. The machine's actual
    /// load fluctuates, so it only lowers the score.
    pub(super) fn has_room_for(&self, size: Size) -> bool {
        size.cpu_milli <= self.resources.cpu_milli.saturating_sub(self.assigned_cpu_milli)
            && size.memory_mb <= self.resources.memory_mb.saturating_sub(self.assigned_memory_mb)
    }

    /// Whether the worker could take a job of this size if it were idle.
    pub(super) fn is_large_enough_for(&self, size: Size) -> bool {
        size.fits_in(self.resources.size())
    }

    /// Whether the worker is large enough and has the required labels.
    pub(super) fn suits(&self, demand: &Demand, profiles: &Workers) -> bool {
        self.is_large_enough_for(demand.size) && profiles.has_labels(self.worker, &demand.labels)
    }

    /// Whether the worker's CPUs are fully assigned.
    pub(super) fn is_full(&self) -> bool {
        self.assigned_cpu_milli >= self.resources.cpu_milli
    }

    /// Returns how idle the worker is, from 0 to 1000.
    fn score(&self) -> u64 {
        let cpu = self.free_cpu_milli() * 1000 / self.resources.cpu_milli.max(1);
        let memory = self.free_memory_mb() * 1000 / self.resources.memory_mb.max(1);
        let idle = 1000 - self.resources.pressure.min(1000);
        (WEIGHTS[0] * cpu + WEIGHTS[1] * memory + WEIGHTS[2] * idle) / 100
    }

    fn describe(&self, into: &mut String) {
        let _ = write!(
            into,
            "node-{} scores {} of 1000 (unreserved: {:.1} of {:.1} CPUs and {} of {} MiB; \
             load of its machine: CPU {} %, memory {} %, pressure {:.1} %)",
            self.worker,
            self.score(),
            self.resources.cpu_milli.saturating_sub(self.assigned_cpu_milli) as f64 / 1000.0,
            self.resources.cpu_milli as f64 / 1000.0,
            self.resources.memory_mb.saturating_sub(self.assigned_memory_mb),
            self.resources.memory_mb,
            self.resources.cpu_used / 10,
            self.resources.memory_used / 10,
            self.resources.pressure as f64 / 10.0,
        );
    }
}

/// Removes the leader from `workers` if another worker is at least as large. In that case the leader gets no jobs, so it is never full. If
/// it stayed in the list, the caller's check for whether all workers are full could never succeed.
pub(crate) fn exclude_leader(workers: &mut Vec<Candidate>, leader: u16) {
    let Some(own) = workers.iter().find(|each| each.worker == leader).map(|own| own.resources.size()) else {
        return;
    };
    if workers.iter().any(|each| each.worker != leader && each.is_large_enough_for(own)) {
        workers.retain(|each| each.worker != leader);
    }
}

/// Returns the workers that have the size and the labels that `demand` requires. A worker with a full disk is included only if no
/// other qualifies, and then likewise the leader.
pub(super) fn eligible(
    demand: &Demand,
    workers: &[Candidate],
    profiles: &Workers,
    leader: u16,
) -> Vec<Candidate> {
    let mut suited: Vec<Candidate> =
        workers.iter().filter(|each| each.suits(demand, profiles)).copied().collect();
    if suited.iter().any(|each| !profiles.is_disk_low(each.worker)) {
        suited.retain(|each| !profiles.is_disk_low(each.worker));
    }
    if suited.len() > 1 {
        suited.retain(|each| each.worker != leader);
    }
    suited
}

/// Chooses a worker, and returns it with a description of the figures behind the choice. Returns `None` if no worker
/// has room.
pub(crate) fn choose(spec: &JobSpec, workers: &[Candidate], rng: &mut Rng) -> Option<(u16, String)> {
    let mut able: Vec<&Candidate> = workers.iter().filter(|each| each.has_room_for(spec.size())).collect();
    able.sort_by_key(|each| (core::cmp::Reverse(each.score()), each.worker));
    let best = &able[..able.len().div_ceil(2).max(2).min(able.len())];
    let first = *rng.pick(best)?;
    let second = *rng.pick(best)?;
    let (chosen, other) = if second.score() > first.score() { (second, first) } else { (first, second) };
    let mut why = String::new();
    chosen.describe(&mut why);
    let _ = write!(why, "; {} of {} workers have room", able.len(), workers.len());
    if other.worker != chosen.worker {
        why.push_str("; the other random candidate: ");
        other.describe(&mut why);
    }
    Some((chosen.worker, why))
}

/// Explains to the submitter why a job is waiting and what would help. `ahead` is the number of jobs queued before it.
pub(crate) fn waiting_reason(spec: &JobSpec, workers: &[Candidate], ahead: usize) -> String {
    let size = spec.size();
    let (cpus, memory_mb) = (size.cpu_milli as f64 / 1000.0, size.memory_mb);
    let most_cpu_milli = workers.iter().map(|each| each.resources.cpu_milli).max();
    let (Some(cpu_milli), Some(largest_mb)) =
        (most_cpu_milli, workers.iter().map(|each| each.resources.memory_mb).max())
    else {
        return "waits for a worker: no live worker accepts jobs; start one".into();
    };
    if largest_mb < memory_mb {
        return format!(
            "waits for a worker with {memory_mb} MiB free: the largest has {largest_mb} (--memory-mb)"
        );
    }
    if cpu_milli < size.cpu_milli {
        let most = cpu_milli as f64 / 1000.0;
        return format!("waits for a worker with {cpus} CPUs: the largest has {most} (--cpu)");
    }
    let has_cpu = |each: &Candidate| each.has_room_for(Size { memory_mb: 0, ..size });
    let has_memory = |each: &Candidate| each.has_room_for(Size { cpu_milli: 0, ..size });
    let ahead = match ahead {
        0 => "it is next in the queue".to_owned(),
        1 => "1 job is ahead".to_owned(),
        count => format!("{count} jobs are ahead"),
    };
    if workers.iter().any(|each| each.has_room_for(size)) {
        return format!("waits for its turn: {ahead}");
    }
    let what = match (workers.iter().any(has_cpu), workers.iter().any(has_memory)) {
        (false, _) if size.cpu_milli <= 1000 => "a free CPU".to_owned(),
        (false, _) => format!("{cpus} free CPUs"),
        (true, false) => format!("{memory_mb} MiB of free memory"),
        (true, true) => format!("a worker with {cpus} CPUs and {memory_mb} MiB free at once"),
    };
    format!("waits for {what}: {ahead}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    fn spec(cpu: f64) -> JobSpec {
        let json = serde_json::json!({"program": "", "cpu": cpu});
        JobSpec::parse(json.to_string().as_bytes()).expect("the job should be valid")
    }

    fn candidate(worker: u16, cpus: u64) -> Candidate {
        Candidate::new(worker, Resources::idle(cpus * 1000, 65_536))
    }

    fn assign_one(workers: &mut [Candidate], rng: &mut Rng) {
        let (worker, _) = choose(&spec(1.0), workers, rng).expect("a worker should have room");
        let found = workers.iter_mut().find(|each| each.worker == worker).expect("unknown worker");
        found.assigned_cpu_milli += 1000;
    }

    #[test]
    fn no_worker_is_assigned_more_than_its_capacity() {
        let mut workers = vec![candidate(1, 4), candidate(2, 8), candidate(3, 16)];
        let mut rng = Seed::new(1).stream("placement");
        for _ in 0..28 {
            assign_one(&mut workers, &mut rng);
        }
        assert_eq!(choose(&spec(1.0), &workers, &mut rng), None);
        assert!(workers.iter().all(|each| each.assigned_cpu_milli == each.resources.cpu_milli));
    }

    #[test]
    fn waiting_reason_names_the_cause_and_the_remedy() {
        #[track_caller]
        fn check(json: &str, workers: &[Candidate], ahead: usize, expected: &str) {
            let spec = JobSpec::parse(json.as_bytes()).expect(json);
            assert_eq!(waiting_reason(&spec, workers, ahead), expected);
        }
        let small = Candidate { resources: Resources::idle(2000, 2048), ..candidate(1, 2) };
        let full = Candidate { assigned_cpu_milli: 2000, assigned_memory_mb: 256, ..small };
        let large = r#"{"program":"","memory_mb":4000}"#;
        check(
            large,
            &[small],
            0,
            "waits for a worker with 4000 MiB free: the largest has 2048 (--memory-mb)",
        );
        let wide = r#"{"program":"","cpu":8}"#;
        check(wide, &[small], 0, "waits for a worker with 8 CPUs: the largest has 2 (--cpu)");
        let usual = r#"{"program":""}"#;
        check(usual, &[full], 12, "waits for a free CPU: 12 jobs are ahead");
        check(usual, &[small], 0, "waits for its turn: it is next in the queue");
        check(usual, &[], 0, "waits for a worker: no live worker accepts jobs; start one");
        let half = r#"{"program":"","cpu":0.5,"memory_mb":2000}"#;
        let crowded = Candidate { assigned_cpu_milli: 0, ..full };
        check(half, &[crowded], 1, "waits for 2000 MiB of free memory: 1 job is ahead");
    }

    #[test]
    fn burst_of_jobs_is_spread_in_proportion_to_capacity() {
        let mut workers = vec![candidate(1, 100), candidate(2, 200), candidate(3, 400)];
        let mut rng = Seed::new(2).stream("placement");
        for _ in 0..350 {
            assign_one(&mut workers, &mut rng);
        }
        let counts: Vec<u64> = workers.iter().map(|each| each.assigned_cpu_milli / 1000).collect();
        assert!((35..=65).contains(&counts[0]) && (80..=120).contains(&counts[1]), "{counts:?}");
    }

    #[test]
    fn jobs_that_reserve_nothing_lower_the_score() {
        let mut worker = candidate(1, 4);
        worker.add(Size::default());
        assert!(worker.score() < 1000 && worker.has_room_for(worker.resources.size()));
    }

    #[test]
    fn pressure_and_load_lower_the_score() {
        let idle = candidate(1, 4);
        let busy = Candidate { resources: Resources { cpu_used: 900, ..idle.resources }, ..idle };
        let pressed = Candidate { resources: Resources { pressure: 500, ..idle.resources }, ..idle };
        assert_eq!(idle.score(), 1000);
        assert!(busy.score() < pressed.score() && pressed.score() < idle.score());
    }
}
