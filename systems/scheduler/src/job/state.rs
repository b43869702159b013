//! The states of a job.

use rkyv::{Archive, Deserialize, Serialize};

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum JobState {
    /// The job is waiting for a worker.
    Accepted,
    /// A worker was chosen.
    Assigned,
    /// The worker has started the program.
    Running,
    /// The program succeeded.
    Finished,
    /// The program failed.
    Failed,
    /// Too many attempts in a row ended with the loss of their worker.
    Dead,
    Cancelled,
    /// The job is `at_most_once`, and its worker was lost.
    Lost,
}

impl JobState {
    pub const ALL: [Self; 8] = [
        Self::Accepted,
        Self::Assigned,
        Self::Running,
        Self::Finished,
        Self::Failed,
        Self::Dead,
        Self::Cancelled,
        Self::Lost,
    ];

    /// Returns the state's name in the JSON API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Assigned => "assigned",
            Self::Running => "running",
            Self::Finished => "finished",
            Self::Failed => "failed",
            Self::Dead => "dead",
            Self::Cancelled => "cancelled",
            Self::Lost => "lost",
        }
    }

    /// Whether the job has ended. Only a manual retry can change the state of an ended job.
    #[must_use]
    pub const fn is_final(self) -> bool {
        match self {
            Self::Accepted | Self::Assigned | Self::Running => false,
            Self::Finished | Self::Failed | Self::Dead | Self::Cancelled | Self::Lost => true,
        }
    }

    /// Whether a worker has the job.
    #[must_use]
    pub const fn is_with_worker(self) -> bool {
        matches!(self, Self::Assigned | Self::Running)
    }
}
