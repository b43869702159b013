//! The operations on the rows of the schedules. See `lua/schedules.lua`.

use super::script::{Operation, Reply};
use crate::schedules::{BYTES_MAX, PAGE_MAX, Row, Selection, Write};

impl Operation {
    pub(crate) fn read_schedules(app: &str, selection: Selection<'_>) -> Self {
        match selection {
            Selection::One(name) => Self::new("schedule").text(app).text(name),
            Selection::After(revision) => Self::new("schedule_page").text(app).text(revision).text(PAGE_MAX),
        }
    }

    /// The reply is `ok`, `full` or `conflict`.
    pub(crate) fn write_schedule(app: &str, name: &str, write: &Write) -> Self {
        let operation =
            Self::new("schedule_write").text(app).text(name).text(write.revision).text(&write.text);
        operation.joined(write.is_limited.then_some(BYTES_MAX))
    }
}

impl Reply {
    /// Reads the reply to [`Operation::read_schedules`].
    pub(crate) fn schedule_rows(self) -> Vec<Row> {
        let row = |mut row: Self| Row { name: row.text(), revision: row.number(), text: row.text() };
        self.each(Self::list).map(row).collect()
    }
}
