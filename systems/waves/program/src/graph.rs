//! The options that generate a graph from a seed.
//!
//! Clap does not supply their defaults, because a value from the configuration file could then not be distinguished from a default.

use clap::Args;
use reactor::ExitError;
use waves::{Family, Network, UNITS_MAX, plain_units};

/// The default number of units.
pub(crate) const UNITS: u32 = 8;

const FAMILY: &str = "balanced";
const SEED: u64 = 1;
const CPU: u32 = 4;

#[derive(Args, Clone)]
pub(crate) struct GraphOptions {
    #[arg(long, env = "RINGWISE_FAMILY", value_parser = family)]
    #[arg(help = format!("The family of graphs: {} [default: {FAMILY}]", families()))]
    family: Option<NamedFamily>,
    #[arg(long, env = "RINGWISE_UNITS", value_parser = clap::value_parser!(u32).range(1..=UNITS_MAX as i64))]
    #[arg(help = format!("Number of units [default: {UNITS}]"))]
    units: Option<u32>,
    #[arg(long, env = "RINGWISE_SEED", help = format!("Seed for all random choices [default: {SEED}]"))]
    seed: Option<u64>,
    #[arg(long, env = "RINGWISE_CPU", help = format!("Number of CPUs of each unit [default: {CPU}]"))]
    cpu: Option<u32>,
}

impl GraphOptions {
    /// Whether the command line, the environment or the configuration file sets any of these options.
    pub(crate) fn is_any_set(&self) -> bool {
        self.family.is_some() || self.units.is_some() || self.seed.is_some() || self.cpu.is_some()
    }

    pub(crate) fn has_cpu(&self) -> bool {
        self.cpu.is_some()
    }

    pub(crate) fn with_defaults(&self) -> Graph {
        Graph {
            family: self.family.unwrap_or_else(|| family(FAMILY).expect("the default family exists")),
            units: self.units.unwrap_or(UNITS),
            seed: self.seed.unwrap_or(SEED),
            cpu: self.cpu.unwrap_or(CPU),
        }
    }
}

/// The parameters of a generated graph.
pub(crate) struct Graph {
    pub(crate) family: NamedFamily,
    pub(crate) units: u32,
    pub(crate) seed: u64,
    cpu: u32,
}

impl Graph {
    pub(crate) fn generate(&self) -> Result<Network, ExitError> {
        let links = self.family.1.links(self.units, machine::Seed::new(self.seed));
        let units = plain_units(self.units as usize, self.cpu);
        Network::new(units, &links).map_err(|error| ExitError::misuse(error.to_string()))
    }

    /// Returns the parameters in the form in which the page puts them into its URL.
    pub(crate) fn label(&self) -> String {
        let Self { family, units, seed, cpu } = self;
        format!("family={}&units={units}&seed={seed}&cpu={cpu}", family.0)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct NamedFamily(pub(crate) &'static str, pub(crate) Family);

fn family(text: &str) -> Result<NamedFamily, String> {
    let found = Family::ALL.iter().find(|(name, _)| *name == text);
    found.map(|(name, family)| NamedFamily(name, *family)).ok_or_else(|| format!("one of {}", families()))
}

fn families() -> String {
    let known: Vec<&str> = Family::ALL.iter().map(|(name, _)| *name).collect();
    known.join(", ")
}
