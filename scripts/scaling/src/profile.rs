//! Turns the output of `perf` into folded stacks, and into shares of CPU time by group (such as parsing, allocation or sending).
//!
//! Link-time optimization inlines most functions, so stacks that are based only on frame pointers show few functions.
//! Each address is therefore expanded into its inlined functions with addr2line. This makes the parser visible, for
//! example, although it has no stack frame of its own.

mod group;
mod segment;
mod stack;

use group::Group;
pub(crate) use stack::SCRIPT;
use stack::Stacks;
use std::collections::BTreeMap;
use std::path::Path;

/// Converts `perf script` output, possibly from another machine, into folded stacks. Also returns each group's share of
/// the samples.
pub(crate) fn folded(printed: &str, program: &Path) -> Result<(String, Vec<(String, f64)>), String> {
    let stacks = Stacks::printed(printed, program)?;
    let mut groups: BTreeMap<Group, u64> = BTreeMap::new();
    for (frames, samples) in stacks.iter() {
        *groups.entry(Group::of(frames)).or_default() += samples;
    }
    let share =
        |(group, samples): (Group, u64)| (group.to_string(), samples as f64 / stacks.samples() as f64);
    Ok((stacks.folded(), groups.into_iter().map(share).collect()))
}
