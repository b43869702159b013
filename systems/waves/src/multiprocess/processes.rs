//! Starts and stops the units' processes, and forwards their logs.

use super::MemberConfig;
use crate::topology::UnitId;
use machine::{ChildId, Command, ConnId, Context, Input, PipeKind, Signal};
use std::collections::BTreeMap;

/// Log lines are split at this many bytes.
const LINE_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Processes {
    /// The unit of each process, and whether the unit was revived or added after start-up.
    pub(super) units: BTreeMap<ChildId, (UnitId, bool)>,
    /// The incomplete last line of each process's standard error.
    pub(super) logs: BTreeMap<ConnId, (UnitId, Vec<u8>)>,
}

impl Processes {
    pub(super) fn start(
        &mut self,
        unit: UnitId,
        config: &MemberConfig,
        is_late: bool,
        cx: &mut impl Context,
    ) {
        let command = Command {
            program: config.program.clone(),
            args: ["unit".into()].into_iter().chain(config.unit_arguments.iter().cloned()).collect(),
            pipes: vec![PipeKind::Input, PipeKind::Error],
            ..Command::default()
        };
        self.units.insert(cx.spawn(command), (unit, is_late));
    }

    /// Returns a unit's process until its exit has been reported. A unit never has two processes.
    pub(super) fn child_of(&self, unit: UnitId) -> Option<ChildId> {
        self.units.iter().find_map(|(child, (of, _))| (*of == unit).then_some(*child))
    }

    pub(super) fn kill(&self, unit: UnitId, cx: &mut impl Context) {
        if let Some(child) = self.child_of(unit) {
            cx.signal(child, Signal::Kill);
        }
    }

    pub(super) fn terminate_all(&self, cx: &mut impl Context) {
        for child in self.units.keys() {
            cx.signal(*child, Signal::Terminate);
        }
    }

    /// Passes each line of a process's standard error to `log`, together with its unit.
    pub(super) fn read_log(&mut self, conn: ConnId, input: &mut Input<'_>, log: impl Fn(UnitId, &str)) {
        let Some((unit, line)) = self.logs.get_mut(&conn) else { return };
        let bytes = input.bytes();
        input.consume(bytes.len());
        for byte in bytes {
            if *byte != b'\n' && line.len() < LINE_MAX {
                line.push(*byte);
                continue;
            }
            log(*unit, &String::from_utf8_lossy(line));
            line.clear();
            line.extend((*byte != b'\n').then_some(*byte));
        }
    }
}
