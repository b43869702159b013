//! Messages between the cores of one machine.

#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub(crate) enum Message {
    /// Sent to core 0 by a core that has finished the current stage of the run, such as connecting or preloading the keys.
    StageFinished { connections: u64 },
    /// Sent by core 0 when all cores have finished. The next stage begins at `at_nanos` on the shared clock.
    BeginStage { stage: u8, at_nanos: u64 },
}
