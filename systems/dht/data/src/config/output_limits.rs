//! Limits on the unread replies of one client (`client-output-buffer-limit`), with Redis's client classes.

use core::fmt;
use rkyv::{Archive, Deserialize, Serialize};
use wire::parse_bytes;

/// The limits of each class.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimits {
    /// Ordinary clients.
    pub normal: OutputLimit,
    /// Other nodes.
    pub replica: OutputLimit,
    /// Subscribers and monitors. At the hard limit they are disconnected instead of paused, because pausing their requests would not stop
    /// the messages that are sent to them.
    pub pubsub: OutputLimit,
}

/// Limits of one client.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputLimit {
    /// At this many bytes of unread replies, the client is paused until it reads; 0 for no limit.
    pub hard: u64,
    /// A client is closed if its unread replies exceed this many bytes for longer than `soft_seconds`; 0 for never.
    pub soft: u64,
    /// How long the soft limit may be exceeded, in seconds.
    pub soft_seconds: u32,
}

impl Default for OutputLimits {
    /// Returns Redis's defaults.
    fn default() -> Self {
        let limit = |hard, soft| OutputLimit { hard, soft, soft_seconds: 60 };
        Self {
            normal: OutputLimit::default(),
            replica: limit(256 << 20, 64 << 20),
            pubsub: limit(32 << 20, 8 << 20),
        }
    }
}

impl OutputLimits {
    /// Returns these limits with the changes in `text`, such as `normal 256mb 64mb 60`. The text has any number of
    /// groups of class, hard limit, soft limit and seconds.
    ///
    /// # Errors
    /// Returns Redis's error message if the text is invalid.
    pub fn changed(mut self, text: &str) -> Result<Self, &'static str> {
        let words: Vec<&str> = text.split_ascii_whitespace().collect();
        let (changes, rest) = words.as_chunks();
        if !rest.is_empty() {
            return Err("Wrong number of arguments in buffer limit configuration.");
        }
        for [class, hard, soft, seconds] in changes {
            let limit = match class.to_ascii_lowercase().as_str() {
                "normal" => &mut self.normal,
                "replica" | "slave" => &mut self.replica,
                "pubsub" => &mut self.pubsub,
                _ => return Err("Invalid client class specified in buffer limit configuration."),
            };
            let (Some(hard), Some(soft), Ok(soft_seconds)) =
                (parse_bytes(hard), parse_bytes(soft), seconds.parse())
            else {
                return Err("Error in hard, soft or soft_seconds setting in buffer limit configuration.");
            };
            *limit = OutputLimit { hard, soft, soft_seconds };
        }
        Ok(self)
    }
}

impl fmt::Display for OutputLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { normal, replica, pubsub } = self;
        write!(f, "normal {normal} slave {replica} pubsub {pubsub}")
    }
}

impl fmt::Display for OutputLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.hard, self.soft, self.soft_seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_changed_one_by_one() {
        #[track_caller]
        fn check(text: &str, expected: &str) {
            let shown =
                OutputLimits::default().changed(text).map_or_else(str::to_owned, |new| new.to_string());
            assert_eq!(shown, expected, "{text}");
        }
        const REPLICA: &str = "slave 268435456 67108864 60";
        const PUBSUB: &str = "pubsub 33554432 8388608 60";
        check("", &format!("normal 0 0 0 {REPLICA} {PUBSUB}"));
        check("NORMAL 1mb 1k 5", &format!("normal 1048576 1000 5 {REPLICA} {PUBSUB}"));
        check("replica 1 2 3 pubsub 4 5 6", "normal 0 0 0 slave 1 2 3 pubsub 4 5 6");
        check("normal 1 2", "Wrong number of arguments in buffer limit configuration.");
        check("master 1 2 3", "Invalid client class specified in buffer limit configuration.");
        let wrong = "Error in hard, soft or soft_seconds setting in buffer limit configuration.";
        check("normal 0 0 0 slave 1 2 -3", wrong);
        check("normal x 0 0", wrong);
    }
}
