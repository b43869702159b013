//! Sorts named jobs by their dependencies, and finds cycles among them.

use super::JobSpec;
use std::collections::BTreeMap;

/// The error message for a dependency cycle lists at most this many jobs.
const CYCLE_NAMES_MAX: usize = 20;

/// Why jobs cannot be sorted.
#[derive(Debug)]
pub(crate) struct OrderError {
    /// The name of a job that causes the problem.
    pub(crate) job: String,
    pub(crate) message: String,
}

impl OrderError {
    fn new(job: &str, message: String) -> Self {
        Self { job: job.to_owned(), message }
    }
}

/// Returns the positions of the jobs, ordered so that each job follows its prerequisites.
///
/// # Errors
/// Fails if two jobs have the same name, if a prerequisite is unknown, or if there is a cycle. The message includes the names involved.
pub(crate) fn dependency_order(jobs: &[(&str, &JobSpec)]) -> Result<Vec<usize>, OrderError> {
    let mut positions = BTreeMap::new();
    for (position, (name, _)) in jobs.iter().enumerate() {
        if positions.insert(*name, position).is_some() {
            return Err(OrderError::new(name, format!("there are two jobs named {name:?}")));
        }
    }
    let mut prerequisites = vec![Vec::new(); jobs.len()];
    let mut dependents = vec![Vec::new(); jobs.len()];
    for (position, (name, spec)) in jobs.iter().enumerate() {
        for (needed, _) in spec.options().prerequisites() {
            let unknown = || {
                OrderError::new(
                    name,
                    format!("the job {name:?} runs after {needed:?}, but there is no such job"),
                )
            };
            let needed = *positions.get(needed).ok_or_else(unknown)?;
            prerequisites[position].push(needed);
            dependents[needed].push(position);
        }
    }
    // This is Kahn's algorithm, in which `order` serves as both the result and the queue.
    let mut unmet: Vec<usize> = prerequisites.iter().map(Vec::len).collect();
    let mut order: Vec<usize> = (0..jobs.len()).filter(|job| unmet[*job] == 0).collect();
    let mut visited = 0;
    while let Some(&job) = order.get(visited) {
        visited += 1;
        for &dependent in &dependents[job] {
            unmet[dependent] -= 1;
            if unmet[dependent] == 0 {
                order.push(dependent);
            }
        }
    }
    let Some(stuck) = unmet.iter().position(|count| *count > 0) else { return Ok(order) };
    let cycle = find_cycle(stuck, &prerequisites, &unmet);
    let mut names: Vec<&str> = cycle.iter().take(CYCLE_NAMES_MAX).map(|job| jobs[*job].0).collect();
    names.extend((cycle.len() > CYCLE_NAMES_MAX).then_some("..."));
    Err(OrderError::new(
        names[0],
        format!("the dependencies form a cycle: {} after {}", names.join(" after "), names[0]),
    ))
}

/// Follows unmet prerequisites from `job` until a job is visited twice, and returns the jobs of that cycle.
fn find_cycle(mut job: usize, prerequisites: &[Vec<usize>], unmet: &[usize]) -> Vec<usize> {
    let mut path = Vec::new();
    let mut step_of = vec![None; unmet.len()];
    loop {
        if let Some(step) = step_of[job].replace(path.len()) {
            return path.split_off(step);
        }
        path.push(job);
        let next = prerequisites[job].iter().find(|each| unmet[**each] > 0);
        job = *next.expect("an unsorted job has an unsorted prerequisite");
    }
}
