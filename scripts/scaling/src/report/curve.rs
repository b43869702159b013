//! Groups the steps of a run into curves. A step is one measurement. Along a curve, one quantity varies: the number of shards,
//! nodes, cores or clients.
//!
//! A scenario usually adds clients as it adds nodes, and such steps should still form one curve. The number of clients is
//! therefore ignored when steps are grouped, unless two steps have the same nodes and cores but different numbers of clients.

use super::super::findings::Step;
use super::fit::Fit;
use crate::named::named;
use crate::record::counted;
use std::collections::BTreeMap;

named! {
    /// The quantity that varies along a curve.
    pub(super) enum Over {
        Shards = "shards",
        Nodes = "nodes",
        Cores = "cores per node",
        Clients = "clients",
    }
}

/// Steps sorted by the varying quantity.
pub(super) struct Curve<'a> {
    pub(super) over: Over,
    /// A label for the quantities that are fixed, such as `2 cores`. Empty if there is only one curve.
    pub(super) with: String,
    pub(super) steps: Vec<&'a Step>,
}

impl Over {
    pub(super) fn of(self, step: &Step) -> f64 {
        match self {
            Self::Shards => step.shards.unwrap_or(0) as f64,
            Self::Nodes => step.nodes as f64,
            Self::Cores => f64::from(step.cores),
            Self::Clients => step.clients as f64,
        }
    }

    /// Returns all curves along which this quantity varies. The result is empty if there is no such curve.
    pub(super) fn curves(self, steps: &[Step]) -> Vec<Curve<'_>> {
        let same_nodes = |one: &Step, other: &Step| (one.nodes, one.cores) == (other.nodes, other.cores);
        let is_by_clients = steps
            .iter()
            .any(|one| steps.iter().any(|other| same_nodes(one, other) && one.clients != other.clients));
        let mut groups: BTreeMap<[usize; 3], Vec<&Step>> = BTreeMap::new();
        for step in steps {
            let (cores, clients) = (usize::from(step.cores), if is_by_clients { step.clients } else { 0 });
            let common = match self {
                Self::Shards => [step.nodes / step.shards.unwrap_or(1).max(1), cores, clients],
                Self::Nodes => [0, cores, clients],
                Self::Cores => [step.nodes, 0, clients],
                Self::Clients => [step.nodes, cores, 0],
            };
            groups.entry(common).or_default().push(step);
        }
        let curves = groups.into_iter().map(|(common, mut steps)| {
            steps.sort_by(|one, other| self.of(one).total_cmp(&self.of(other)));
            Curve { over: self, with: in_common(self, common), steps }
        });
        let mut curves: Vec<Curve<'_>> = curves.filter(|curve| curve.first_n() < curve.last_n()).collect();
        if let [alone] = &mut curves[..] {
            alone.with.clear();
        }
        curves
    }

    /// Tries shards, nodes, cores and clients in that order, and returns the curves of the first quantity that varies.
    pub(super) fn main(steps: &[Step]) -> Vec<Curve<'_>> {
        let all = [Self::Shards, Self::Nodes, Self::Cores, Self::Clients].map(|over| over.curves(steps));
        all.into_iter().find(|curves| !curves.is_empty()).unwrap_or_default()
    }
}

fn in_common(over: Over, common: [usize; 3]) -> String {
    let node = if over == Over::Shards { "member" } else { "node" };
    let known = common.into_iter().zip([node, "core", "client"]).filter(|(count, _)| *count > 0);
    known.map(|(count, name)| counted(count, name)).collect::<Vec<_>>().join(", ")
}

impl Curve<'_> {
    fn first_n(&self) -> f64 {
        self.steps.first().map_or(0.0, |step| self.over.of(step))
    }

    pub(super) fn last_n(&self) -> f64 {
        self.steps.last().map_or(0.0, |step| self.over.of(step))
    }

    /// Returns each value of the varying quantity (N) with its valid steps, of which there is at most one for each round. If all steps of
    /// a size are invalid, they are returned instead, so that a chart can show them.
    pub(super) fn sizes(&self) -> Vec<(f64, Vec<&Step>)> {
        let sizes = self.steps.chunk_by(|one, other| self.over.of(one) == self.over.of(other));
        let sizes = sizes.map(|rounds| {
            let has_valid = rounds.iter().any(|step| step.doubts.is_empty());
            let shown = rounds.iter().copied().filter(|step| step.doubts.is_empty() == has_valid);
            (self.over.of(rounds[0]), shown.collect())
        });
        sizes.collect()
    }

    /// Returns N and the median of the operations per second for each size that has valid steps.
    pub(super) fn medians(&self) -> Vec<(f64, f64)> {
        let valid = self.sizes().into_iter().filter(|(_, steps)| steps[0].doubts.is_empty());
        valid.filter_map(|(n, steps)| Some((n, median(steps.iter().map(|step| step.per_second))?))).collect()
    }

    /// Returns the throughput that size `n` would reach if throughput grew linearly from the first valid size.
    pub(super) fn ideal(&self, n: f64) -> Option<f64> {
        let (first, rate) = *self.medians().first()?;
        Some(rate * n / first)
    }

    /// Returns `rate` as a fraction of the result of `ideal`, or `None` if the valid steps all have the same size.
    pub(super) fn share_of_ideal(&self, n: f64, rate: f64) -> Option<f64> {
        let ideal = self.ideal(n)?;
        (self.medians().len() > 1 && ideal > 0.0).then(|| rate / ideal)
    }

    pub(super) fn fit(&self) -> Option<Fit> {
        let valid = self.steps.iter().filter(|step| step.doubts.is_empty());
        Fit::of(&valid.map(|step| (self.over.of(step), step.per_second)).collect::<Vec<_>>())
    }
}

/// Returns the median, or `None` if there are no values.
pub(super) fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    Some(values.get(values.len() / 2)?.midpoint(values[(values.len() - 1) / 2]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(nodes: usize, cores: u16, clients: usize, per_second: f64) -> Step {
        Step { nodes, cores, clients, per_second, ..Step::default() }
    }

    /// Returns the quantity, label and values of N for each curve.
    fn summary(steps: &[Step]) -> Vec<(Over, String, Vec<f64>)> {
        let curves = Over::main(steps).into_iter();
        curves.map(|c| (c.over, c.with.clone(), c.steps.iter().map(|s| c.over.of(s)).collect())).collect()
    }

    #[test]
    fn steps_that_differ_in_one_quantity_form_a_curve() {
        let more_nodes = [step(2, 1, 4, 0.0), step(1, 1, 2, 0.0)];
        assert_eq!(summary(&more_nodes), [(Over::Nodes, String::new(), vec![1.0, 2.0])]);
        let shards = [1, 2].map(|shards| Step { shards: Some(shards), ..step(3 * shards, 1, 1, 0.0) });
        assert_eq!(summary(&shards), [(Over::Shards, String::new(), vec![1.0, 2.0])]);
        let classic = [step(8, 1, 1, 0.0), step(8, 1, 2, 0.0), step(8, 1, 4, 0.0)];
        assert_eq!(summary(&classic), [(Over::Clients, String::new(), vec![1.0, 2.0, 4.0])]);
        let grid = [step(1, 1, 1, 0.0), step(2, 1, 2, 0.0), step(1, 2, 1, 0.0), step(2, 2, 2, 0.0)];
        let expected =
            [("1 core", 1), ("2 cores", 2)].map(|(with, _)| (Over::Nodes, with.to_owned(), vec![1.0, 2.0]));
        assert_eq!(summary(&grid), expected);
        assert!(summary(&[step(1, 1, 1, 0.0)]).is_empty() && summary(&[]).is_empty());
    }

    #[test]
    fn invalid_steps_are_excluded() {
        let mut steps = [step(1, 1, 1, 500.0), step(2, 1, 1, 100.0), step(4, 1, 1, 150.0)];
        steps[0].doubts.push("the generator was the limit".to_owned());
        let curves = Over::main(&steps);
        assert_eq!(curves[0].share_of_ideal(4.0, 150.0), Some(0.75));
        assert_eq!(curves[0].medians(), [(2.0, 100.0), (4.0, 150.0)]);
        assert!(curves[0].fit().is_none());
    }

    #[test]
    fn point_is_the_median_of_its_valid_rounds() {
        let rounds = [(1, 30.0), (2, 40.0), (1, 10.0), (2, 900.0), (1, 11.0), (2, 50.0)];
        let mut steps = rounds.map(|(clients, rate)| step(8, 1, clients, rate));
        steps[3].doubts.push("machine stalled".to_owned());
        assert_eq!(Over::main(&steps)[0].medians(), [(1.0, 11.0), (2.0, 45.0)]);
    }
}
