//! A change of the network while it runs.

#![allow(missing_docs, reason = "rkyv derives archived types without documentation")]

use super::{UnitId, UnitSpec};
use rkyv::{Archive, Deserialize, Serialize};
use serde_json::json;

/// A change of the network. The numbers are [`UnitId`] values.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum NetworkChange {
    /// A unit dies, and its tasks are lost.
    Kill(u32),
    /// A dead unit starts again, without tasks.
    Revive(u32),
    /// A link is cut, so that it drops every message.
    Cut(u32, u32),
    /// A cut link works again.
    Heal(u32, u32),
    /// Adds a unit with links to the units in `linked_to`.
    Add { name: String, port: u16, cpu: u32, linked_to: Vec<u32> },
    /// Replaces the whole network. In the new network, all units are alive and no link is cut. `topology` is the content of a
    /// topology file, and `label` describes where that file came from.
    Replace { topology: String, label: String },
}

impl NetworkChange {
    /// Returns the unit that [`Add`](Self::Add) adds, and its neighbours.
    pub(super) fn added(&self) -> Option<(UnitSpec, Vec<UnitId>)> {
        let Self::Add { name, port, cpu, linked_to } = self else { return None };
        let spec = UnitSpec { name: name.clone(), port: *port, cpu: *cpu };
        Some((spec, linked_to.iter().map(|unit| UnitId(*unit)).collect()))
    }

    /// Formats the change as a live event for the page.
    pub(crate) fn json(&self) -> String {
        match self {
            Self::Kill(unit) => format!("{{\"what\":\"kill\",\"unit\":{unit}}}"),
            Self::Revive(unit) => format!("{{\"what\":\"revive\",\"unit\":{unit}}}"),
            Self::Cut(a, b) => format!("{{\"what\":\"cut\",\"a\":{a},\"b\":{b}}}"),
            Self::Heal(a, b) => format!("{{\"what\":\"heal\",\"a\":{a},\"b\":{b}}}"),
            Self::Add { name, port, cpu, linked_to } => format!(
                "{{\"what\":\"add\",\"name\":{},\"port\":{port},\"cpu\":{cpu},\"linked_to\":{linked_to:?}}}",
                json!(name)
            ),
            Self::Replace { label, .. } => format!("{{\"what\":\"topology\",\"label\":{}}}", json!(label)),
        }
    }
}
