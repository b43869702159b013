//! Computes the times in 2026 at which each test schedule should run, without a cron parser or a time-zone database. Like a cron
//! daemon, the oracle looks at the local clock once a minute.

use super::harness::MINUTE;

const DAY_MINUTES: i64 = 24 * 60;

/// The day of the year on which each month starts.
const MONTH_STARTS: [i64; 13] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365];

pub(super) struct Zone {
    pub(super) name: &'static str,
    /// The UTC offsets in January and in July, in minutes.
    offsets: (i64, i64),
    /// The minutes of the year during which the July offset applies.
    middle: std::ops::Range<i64>,
}

const fn utc(month: usize, day: i64, hour: i64) -> i64 {
    (MONTH_STARTS[month - 1] + day - 1) * DAY_MINUTES + hour * 60
}

pub(super) const ZONES: [Zone; 3] = [
    Zone { name: "Europe/Berlin", offsets: (60, 120), middle: utc(3, 29, 1)..utc(10, 25, 1) },
    Zone { name: "America/New_York", offsets: (-300, -240), middle: utc(3, 8, 7)..utc(11, 1, 6) },
    // This zone is in the southern hemisphere, and its daylight saving time shifts the clock by only half an hour.
    Zone { name: "Australia/Lord_Howe", offsets: (660, 630), middle: utc(4, 4, 15)..utc(10, 3, 15) + 30 },
];

pub(super) struct Rule {
    pub(super) cron: &'static str,
    has_fixed_times: bool,
    /// Whether the rule matches this hour and minute.
    time: fn(i64, i64) -> bool,
    /// Whether the rule matches this month, day of the month and weekday. Sunday is weekday 0.
    date: fn(usize, i64, i64) -> bool,
}

pub(super) const RULES: [Rule; 5] = [
    Rule {
        cron: "15 2 * * *",
        has_fixed_times: true,
        time: |hour, minute| (hour, minute) == (2, 15),
        date: |_, _, _| true,
    },
    Rule {
        cron: "45 1 13 * 7",
        has_fixed_times: true,
        time: |hour, minute| (hour, minute) == (1, 45),
        date: |_, day, weekday| day == 13 || weekday == 0,
    },
    Rule {
        cron: "15 2 */2 * mon-tue",
        has_fixed_times: true,
        time: |hour, minute| (hour, minute) == (2, 15),
        date: |_, day, weekday| day % 2 == 1 && matches!(weekday, 1 | 2),
    },
    Rule {
        cron: "*/45 1-2 * mar,apr,oct,nov sun",
        has_fixed_times: false,
        time: |hour, minute| matches!((hour, minute), (1 | 2, 0 | 45)),
        date: |month, _, weekday| matches!(month, 3 | 4 | 10 | 11) && weekday == 0,
    },
    Rule {
        cron: "@monthly",
        has_fixed_times: true,
        time: |hour, minute| (hour, minute) == (0, 0),
        date: |_, day, _| day == 1,
    },
];

impl Rule {
    fn matches(&self, local: i64) -> bool {
        if local < 0 || !(self.time)(local / 60 % 24, local % 60) {
            return false;
        }
        let day = local / DAY_MINUTES;
        let month = MONTH_STARTS.partition_point(|start| *start <= day);
        // The year starts on a Thursday.
        (self.date)(month, day - MONTH_STARTS[month - 1] + 1, (day + 4) % 7)
    }

    /// Returns the times at which the rule is due, in milliseconds since the start of the year in UTC.
    pub(super) fn occurrences(&self, zone: &Zone) -> Vec<i64> {
        let mut found = Vec::new();
        let mut latest = zone.offsets.0;
        for minute in 1..365 * DAY_MINUTES {
            let local = minute + if zone.middle.contains(&minute) { zone.offsets.1 } else { zone.offsets.0 };
            let first = if self.has_fixed_times { latest + 1 } else { local };
            if (first..=local).any(|local| self.matches(local)) {
                found.push(minute * MINUTE);
            }
            latest = latest.max(local);
        }
        found
    }
}
