//! Placement: which worker gets a job. Of those with enough free resources it is the better of two drawn from the best.
//!
//! The hard thing is a burst: the load that a worker reports is old by the time the next job comes, so all would go to the one
//! that looked idle. So what a job declares is subtracted as soon as it is assigned, and drawing two of the better half keeps
//! the same view from leading to the same choice (Mitzenmacher, "The Power of Two Choices", 2001).

use crate::job::{JobSpec, Size};
use crate::resources::Resources;
use core::fmt::Write as _;
use machine::Rng;

/// Weights of free processors, free memory and the absence of pressure, in hundredths.
const WEIGHTS: [u64; 3] = [50, 30, 20];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) worker: u16,
    /// Its resources as it reported them last.
    pub(crate) resources: Resources,
    /// Thousandths of processors that its jobs declare.
    pub(crate) assigned_cpu_milli: u64,
    /// MiB that its jobs declare.
    pub(crate) assigned_memory_mb: u64,
}

impl Candidate {
    fn free_cpu_milli(&self) -> u64 {
        let used = self.resources.cpu_milli * self.resources.cpu_used / 1000;
        self.resources.cpu_milli.saturating_sub(self.assigned_cpu_milli.max(used))
    }

    fn free_memory_mb(&self) -> u64 {
        let used = self.resources.memory_mb * self.resources.memory_used / 1000;
        self.resources.memory_mb.saturating_sub(self.assigned_memory_mb.max(used))
    }

    /// Whether it has what the job declares. Only what its jobs declare counts: the load of the machine lowers the score, because
    /// it changes all the time.
    pub(super) fn has_room_for(&self, size: Size) -> bool {
        self.assigned_cpu_milli + size.cpu_milli <= self.resources.cpu_milli
            && self.assigned_memory_mb + size.memory_mb <= self.resources.memory_mb
    }

    /// Whether it could take such a job if it had no other.
    pub(super) fn is_large_enough_for(&self, size: Size) -> bool {
        size.fits_in(self.resources.size())
    }

    /// Whether it has nothing left for any job.
    pub(super) fn is_full(&self) -> bool {
        self.assigned_cpu_milli >= self.resources.cpu_milli
            || self.assigned_memory_mb >= self.resources.memory_mb
    }

    /// How free it is, from 0 to 1000.
    fn score(&self) -> u64 {
        let cpu = self.free_cpu_milli() * 1000 / self.resources.cpu_milli.max(1);
        let memory = self.free_memory_mb() * 1000 / self.resources.memory_mb.max(1);
        let idle = 1000 - self.resources.pressure.min(1000);
        (WEIGHTS[0] * cpu + WEIGHTS[1] * memory + WEIGHTS[2] * idle) / 100
    }

    fn describe(&self, into: &mut String) {
        let _ = write!(
            into,
            "worker {} scores {} of 1000 (cpu {:.1} of {:.1} free, memory {} of {} MiB free, pressure {:.1} %)",
            self.worker,
            self.score(),
            self.free_cpu_milli() as f64 / 1000.0,
            self.resources.cpu_milli as f64 / 1000.0,
            self.free_memory_mb(),
            self.resources.memory_mb,
            self.resources.pressure as f64 / 10.0,
        );
    }
}

/// Takes the leader out of the workers, unless it could take a job that no other can: else they would never all be full.
pub(crate) fn spare_leader(workers: &mut Vec<Candidate>, leader: u16) {
    let Some(own) = workers.iter().find(|each| each.worker == leader).map(|own| own.resources.size()) else {
        return;
    };
    if workers.iter().any(|each| each.worker != leader && each.is_large_enough_for(own)) {
        workers.retain(|each| each.worker != leader);
    }
}

/// The workers that a job of this size may go to: the leader only where no other is large enough.
pub(super) fn eligible(size: Size, workers: &[Candidate], leader: u16) -> Vec<Candidate> {
    let mut large: Vec<Candidate> =
        workers.iter().filter(|each| each.is_large_enough_for(size)).copied().collect();
    if large.len() > 1 {
        large.retain(|each| each.worker != leader);
    }
    large
}

/// Chooses a worker, and says in a sentence which figures led to the choice; `None` when none has room.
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
        why.push_str("; the other drawn: ");
        other.describe(&mut why);
    }
    Some((chosen.worker, why))
}

/// Why no worker has taken the job yet, and what would help, for who submitted it. `ahead` tells how many jobs wait before it.
pub(crate) fn waiting_reason(spec: &JobSpec, workers: &[Candidate], ahead: usize) -> String {
    let (cpus, memory_mb) = (spec.cpu_milli as f64 / 1000.0, spec.memory_mb);
    let most_cpu_milli = workers.iter().map(|each| each.resources.cpu_milli).max();
    let (Some(cpu_milli), Some(largest_mb)) =
        (most_cpu_milli, workers.iter().map(|each| each.resources.memory_mb).max())
    else {
        return "waits for a worker: none is alive that takes jobs; start one".into();
    };
    if largest_mb < memory_mb {
        return format!(
            "waits for a worker with {memory_mb} MiB free: the largest has {largest_mb} (--memory-mb)"
        );
    }
    if cpu_milli < spec.cpu_milli {
        let most = cpu_milli as f64 / 1000.0;
        return format!("waits for a worker with {cpus} processors: the largest has {most} (--cpu)");
    }
    let has_cpu = |each: &Candidate| each.assigned_cpu_milli + spec.cpu_milli <= each.resources.cpu_milli;
    let has_memory = |each: &Candidate| each.assigned_memory_mb + memory_mb <= each.resources.memory_mb;
    let ahead = match ahead {
        0 => "it is the next".to_owned(),
        1 => "1 job is ahead".to_owned(),
        count => format!("{count} jobs are ahead"),
    };
    if workers.iter().any(|each| each.has_room_for(spec.size())) {
        return format!("waits for its turn: {ahead}");
    }
    let what = match (workers.iter().any(has_cpu), workers.iter().any(has_memory)) {
        (false, _) if spec.cpu_milli <= 1000 => "a free processor".to_owned(),
        (false, _) => format!("{cpus} free processors"),
        (true, false) => format!("{memory_mb} MiB of free memory"),
        (true, true) => format!("a worker with {cpus} processors and {memory_mb} MiB free at once"),
    };
    format!("waits for {what}: {ahead}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    fn spec(cpu: f64) -> JobSpec {
        let json = serde_json::json!({"program": "", "cpu": cpu});
        JobSpec::parse(json.to_string().as_bytes()).expect("it is valid")
    }

    fn candidate(worker: u16, cpus: u64) -> Candidate {
        let resources = Resources::idle(cpus * 1000, 65_536);
        Candidate { worker, resources, assigned_cpu_milli: 0, assigned_memory_mb: 0 }
    }

    fn assign_one(workers: &mut [Candidate], rng: &mut Rng) {
        let (worker, _) = choose(&spec(1.0), workers, rng).expect("there is room");
        let found = workers.iter_mut().find(|each| each.worker == worker).expect("one of them");
        found.assigned_cpu_milli += 1000;
    }

    #[test]
    fn nobody_gets_more_than_it_has_room_for() {
        let mut workers = vec![candidate(1, 4), candidate(2, 8), candidate(3, 16)];
        let mut rng = Seed::new(1).stream("placement");
        for _ in 0..28 {
            assign_one(&mut workers, &mut rng);
        }
        assert_eq!(choose(&spec(1.0), &workers, &mut rng), None);
        assert!(workers.iter().all(|each| each.assigned_cpu_milli == each.resources.cpu_milli));
    }

    #[test]
    fn a_waiting_job_tells_what_it_waits_for_and_what_would_help() {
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
        check(wide, &[small], 0, "waits for a worker with 8 processors: the largest has 2 (--cpu)");
        let usual = r#"{"program":""}"#;
        check(usual, &[full], 12, "waits for a free processor: 12 jobs are ahead");
        check(usual, &[small], 0, "waits for its turn: it is the next");
        check(usual, &[], 0, "waits for a worker: none is alive that takes jobs; start one");
        let half = r#"{"program":"","cpu":0.5,"memory_mb":2000}"#;
        let crowded = Candidate { assigned_cpu_milli: 0, ..full };
        check(half, &[crowded], 1, "waits for 2000 MiB of free memory: 1 job is ahead");
    }

    #[test]
    fn a_burst_is_spread_by_room_and_not_all_assigned_to_the_idlest() {
        let mut workers = vec![candidate(1, 100), candidate(2, 200), candidate(3, 400)];
        let mut rng = Seed::new(2).stream("placement");
        for _ in 0..350 {
            assign_one(&mut workers, &mut rng);
        }
        let counts: Vec<u64> = workers.iter().map(|each| each.assigned_cpu_milli / 1000).collect();
        assert!((35..=65).contains(&counts[0]) && (80..=120).contains(&counts[1]), "{counts:?}");
    }

    #[test]
    fn pressure_and_load_make_a_worker_worse() {
        let idle = candidate(1, 4);
        let busy = Candidate { resources: Resources { cpu_used: 900, ..idle.resources }, ..idle };
        let pressed = Candidate { resources: Resources { pressure: 500, ..idle.resources }, ..idle };
        assert_eq!(idle.score(), 1000);
        assert!(busy.score() < pressed.score() && pressed.score() < idle.score());
    }
}
