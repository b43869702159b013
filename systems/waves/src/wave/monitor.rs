//! Monitors check the properties of every wave algorithm: termination, decision, dependence, and the number of
//! messages.
//!
//! Chapter 6 of Tel's *Introduction to Distributed Algorithms* defines the first three. *Termination* means that the wave ends.
//! *Decision* means that at least one unit decides, that is, learns the wave's result. *Dependence* means that every unit takes
//! part before each decision. The fourth property is that the wave stays within the algorithm's message bound.
//!
//! Each core [counts](WaveCounts) the actions of its units, and the sum is checked when the wave ends. This costs a few
//! additions per message, so monitors are always on. If something failed during the wave, the properties are not
//! guaranteed, and the result lists the missing units.

use super::counts::WaveCounts;
use super::info::Algorithm;
use crate::topology::partition::ComponentSize;

/// The outcome of checking one property of a finished wave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The property held.
    Satisfied,
    /// The property did not hold, but was not guaranteed: something failed during the wave, or the algorithm does not
    /// promise it on this graph.
    NotGuaranteed,
    /// The property was guaranteed but did not hold, which is a bug.
    Violated,
}

impl Verdict {
    /// Returns the name used in JSON.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Satisfied => "held",
            Self::NotGuaranteed => "excused",
            Self::Violated => "broken",
        }
    }
}

/// The verdict on each property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verdicts {
    /// The wave ended: no unit waits, and every message arrived.
    pub termination: Verdict,
    /// Every unit that should decide did so, once.
    pub decision: Verdict,
    /// Every unit took part before each decision.
    pub dependence: Verdict,
    /// The number of messages is within the bound of the algorithm.
    pub bound: Verdict,
}

impl Verdicts {
    /// Returns the four verdicts with their names.
    #[must_use]
    pub const fn named(self) -> [(&'static str, Verdict); 4] {
        [
            ("termination", self.termination),
            ("decision", self.decision),
            ("dependence", self.dependence),
            ("bound", self.bound),
        ]
    }

    /// Whether a property is violated.
    #[must_use]
    pub fn any_violated(self) -> bool {
        self.named().iter().any(|(_, verdict)| *verdict == Verdict::Violated)
    }
}

/// Returns the message bound of a wave over N units and |E| links. Echo sends exactly 2·|E| messages. Finn sends at
/// most 2·N messages in each direction of each link, which is 4·N·|E| in total. The directed variant uses only one
/// direction, so its bound is half of that.
#[must_use]
pub fn messages_max(algorithm: Algorithm, reach: ComponentSize) -> u64 {
    let (units, links) = (u64::from(reach.units), u64::from(reach.links));
    match algorithm {
        Algorithm::Echo => 2 * links,
        Algorithm::Finn => 4 * units * links,
        Algorithm::Directed => 2 * units * links,
    }
}

/// Returns the verdicts on a finished wave. `reach` is the size of the component in which it ran, and `is_intact` is
/// true if no unit or link failed during the wave.
#[must_use]
pub fn evaluate(
    algorithm: Algorithm,
    reach: ComponentSize,
    is_intact: bool,
    counts: &WaveCounts,
) -> Verdicts {
    let is_guaranteed = is_intact && counts.gave_up == 0;
    let verdict_on = |holds: bool| match (holds, is_guaranteed) {
        (true, _) => Verdict::Satisfied,
        (false, false) => Verdict::NotGuaranteed,
        (false, true) => Verdict::Violated,
    };
    let depends = counts.joined == reach.units && counts.basis_min.is_some_and(|units| units >= reach.units);
    let deciders = match algorithm {
        Algorithm::Echo => 1,
        Algorithm::Finn | Algorithm::Directed => reach.units,
    };
    let within = match algorithm {
        Algorithm::Echo => counts.sent == messages_max(algorithm, reach) && counts.channel_max <= 1,
        Algorithm::Finn | Algorithm::Directed => {
            counts.sent <= messages_max(algorithm, reach) && counts.channel_max <= 2 * reach.units
        }
    };
    let dependence = match algorithm {
        Algorithm::Echo | Algorithm::Finn => verdict_on(depends),
        Algorithm::Directed if depends => Verdict::Satisfied,
        Algorithm::Directed => Verdict::NotGuaranteed,
    };
    Verdicts {
        termination: verdict_on(
            counts.unfinished == 0 && counts.sent == counts.received && counts.unexpected == 0,
        ),
        decision: verdict_on(counts.decided == deciders),
        dependence,
        bound: verdict_on(within),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REACH: ComponentSize = ComponentSize { units: 4, links: 5 };

    fn good() -> WaveCounts {
        WaveCounts {
            joined: 4,
            sent: 10,
            received: 10,
            channel_max: 1,
            decided: 1,
            basis_min: Some(4),
            ..WaveCounts::default()
        }
    }

    #[test]
    fn each_wrong_count_violates_its_property() {
        #[track_caller]
        fn check(change: impl Fn(&mut WaveCounts), violated: &[&str]) {
            let mut counts = good();
            change(&mut counts);
            let verdicts = evaluate(Algorithm::Echo, REACH, true, &counts);
            let found = verdicts.named().into_iter().filter(|(_, verdict)| *verdict == Verdict::Violated);
            assert_eq!(found.map(|(name, _)| name).collect::<Vec<_>>(), violated);
            let damaged = evaluate(Algorithm::Echo, REACH, false, &counts);
            assert!(!damaged.any_violated(), "no property should count as violated after a failure");
        }
        check(|_| {}, &[]);
        check(|counts| counts.unfinished = 1, &["termination"]);
        check(|counts| counts.received = 9, &["termination"]);
        check(|counts| counts.decided = 2, &["decision"]);
        check(|counts| (counts.decided, counts.basis_min) = (0, None), &["decision", "dependence"]);
        check(|counts| counts.joined = 3, &["dependence"]);
        check(|counts| counts.basis_min = Some(3), &["dependence"]);
        check(|counts| (counts.sent, counts.received) = (11, 11), &["bound"]);
        check(|counts| counts.channel_max = 2, &["bound"]);
    }

    #[test]
    fn the_directed_algorithm_need_not_depend_on_all_units() {
        let counts = WaveCounts { joined: 2, decided: 4, basis_min: Some(1), ..good() };
        let verdicts = evaluate(Algorithm::Directed, REACH, true, &counts);
        assert_eq!((verdicts.dependence, verdicts.decision), (Verdict::NotGuaranteed, Verdict::Satisfied));
    }
}
