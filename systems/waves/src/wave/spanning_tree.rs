//! The spanning tree of an echo as JSON: `{"name","load","cpu","port","children":[…]}`.
//!
//! The JSON is generated without recursion, because a long line of units produces an equally deep tree.

use super::result::{Missing, Reading};
use crate::topology::{Network, UnitId};
use core::fmt::Write as _;
use serde_json::json;
use std::collections::BTreeMap;

/// Formats the tree below `root`. Returns an empty string if `readings` has no entry for the root.
pub(crate) fn json(network: &Network, root: UnitId, readings: &[Reading]) -> String {
    let by_unit: BTreeMap<UnitId, &Reading> =
        readings.iter().map(|reading| (reading.unit, reading)).collect();
    let mut children: BTreeMap<UnitId, Vec<UnitId>> = BTreeMap::new();
    for reading in by_unit.values().filter(|reading| reading.unit != root) {
        children.entry(reading.parent).or_default().push(reading.unit);
    }
    let mut text = String::new();
    // A stack of the parts that remain to be written.
    let mut rest = vec![Part::Unit(root, true)];
    while let Some(part) = rest.pop() {
        match part {
            Part::End => text.push_str("]}"),
            Part::Unit(unit, is_first) => {
                let (Some(reading), Some(spec)) = (by_unit.get(&unit), network.spec(unit)) else { continue };
                let comma = if is_first { "" } else { "," };
                let name = json!(spec.name);
                let _ = write!(
                    text,
                    "{comma}{{\"name\":{name},\"load\":{},\"cpu\":{},\"port\":{},\"children\":[",
                    reading.load, reading.cpu, spec.port
                );
                rest.push(Part::End);
                let below = children.remove(&unit).unwrap_or_default();
                rest.extend(
                    below.iter().enumerate().rev().map(|(index, unit)| Part::Unit(*unit, index == 0)),
                );
            }
        }
    }
    text
}

/// If units are missing, adds three fields to the root of the tree. `units` is the number of units reached, `of` is the
/// number of units in the network, and `missing` lists the ports of the missing units.
pub(crate) fn with_missing(mut tree: String, missing: &[Missing], network: &Network) -> String {
    if missing.is_empty() || !tree.ends_with('}') {
        return tree;
    }
    let ports: Vec<u16> =
        missing.iter().filter_map(|each| network.spec(each.unit)).map(|spec| spec.port).collect();
    let of = network.units().len();
    tree.truncate(tree.len() - "}".len());
    let _ = write!(tree, ",\"units\":{},\"of\":{of},\"missing\":{ports:?}}}", of - missing.len());
    tree
}

enum Part {
    Unit(UnitId, bool),
    End,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::plain_units;

    fn reading(unit: u32, parent: u32) -> Reading {
        Reading { unit: UnitId(unit), parent: UnitId(parent), load: unit, cpu: 2 }
    }

    #[test]
    fn units_are_nested_below_their_parents() {
        let network = Network::new(plain_units(4, 2), &[(0, 1), (0, 2), (2, 3)]).unwrap();
        let readings = [reading(3, 2), reading(0, 0), reading(2, 0), reading(1, 0)];
        assert_eq!(
            json(&network, UnitId(0), &readings),
            r#"{"name":"unit-0","load":0,"cpu":2,"port":8000,"children":[{"name":"unit-1","load":1,"cpu":2,"port":8001,"children":[]},{"name":"unit-2","load":2,"cpu":2,"port":8002,"children":[{"name":"unit-3","load":3,"cpu":2,"port":8003,"children":[]}]}]}"#
        );
        assert_eq!(json(&network, UnitId(0), &readings[..1]), "");
    }

    #[test]
    fn a_line_of_ten_thousand_units_does_not_overflow_the_stack() {
        let network = Network::new(plain_units(10_000, 1), &[]).unwrap();
        let readings: Vec<Reading> =
            (0..10_000u32).map(|unit| reading(unit, unit.saturating_sub(1))).collect();
        assert_eq!(json(&network, UnitId(0), &readings).matches("\"name\"").count(), 10_000);
    }
}
