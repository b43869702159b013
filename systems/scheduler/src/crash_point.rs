//! The points at which a test can make a node kill itself. There is a crash point between every two consecutive steps
//! of a job, and the points are listed in that order.

/// A point between two steps of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CrashPoint {
    /// On the node that received the job: the job is proposed but not acknowledged.
    BeforeAcknowledging,
    /// On the node that received the job: the job is committed and the acknowledgement has been sent.
    AfterAcknowledging,
    /// On the leader: the job is committed but not assigned.
    BeforeAssigning,
    /// On the leader: the assignment is committed but not sent to the worker.
    BeforeSending,
    /// On the worker: the request to run the job has arrived, but the program has not started.
    BeforeStarting,
    /// On the worker: the program is running, but its start has not been reported.
    AfterStarting,
    /// On the worker: the program has ended, but its result has not been reported.
    BeforeResult,
    /// On the worker: the result has been sent to the leader, but might not be committed yet.
    AfterResult,
    /// On the leader: the result is committed, but the client has not received it.
    BeforeClient,
}

impl CrashPoint {
    /// All points.
    pub const ALL: [Self; 9] = [
        Self::BeforeAcknowledging,
        Self::AfterAcknowledging,
        Self::BeforeAssigning,
        Self::BeforeSending,
        Self::BeforeStarting,
        Self::AfterStarting,
        Self::BeforeResult,
        Self::AfterResult,
        Self::BeforeClient,
    ];

    /// Returns the point's name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::BeforeAcknowledging => "before-acknowledging",
            Self::AfterAcknowledging => "after-acknowledging",
            Self::BeforeAssigning => "before-assigning",
            Self::BeforeSending => "before-sending",
            Self::BeforeStarting => "before-starting",
            Self::AfterStarting => "after-starting",
            Self::BeforeResult => "before-result",
            Self::AfterResult => "after-result",
            Self::BeforeClient => "before-client",
        }
    }

    /// Parses a point's [`name`](Self::name).
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|point| point.name() == text)
    }
}
