//! Holds what the service sends before a task itself: the environment variables of the task's function, and the task's inputs (the results
//! of other tasks).

use super::function_cache::Environment;
use crate::data;
use crate::tasks::TaskInput;
use crate::uuid::Uuid;
use machine::Blob;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct IncomingTask {
    /// The environment of the function whose code arrives next.
    pub env: Environment,
    /// The attempt that `inputs` belong to.
    attempt: Option<(Uuid, u32)>,
    inputs: Vec<TaskInput>,
}

impl IncomingTask {
    /// Appends `inputs`, the first of which has index `first` among the attempt's inputs. Returns `false` if they are out of order.
    pub(super) fn add_inputs(
        &mut self,
        attempt: (Uuid, u32),
        first: u32,
        inputs: &[(&[u8], &[[u8; 32]])],
    ) -> bool {
        if first == 0 {
            self.attempt = Some(attempt);
            self.inputs.clear();
        }
        if self.attempt != Some(attempt) || self.inputs.len() != first as usize {
            return false;
        }
        for (value, data) in inputs {
            self.inputs.push(TaskInput { value: Blob::from(value.to_vec()), data: data::ids(data) });
        }
        true
    }

    /// Removes and returns the inputs that have arrived for this attempt.
    pub(super) fn take_inputs(&mut self, attempt: (Uuid, u32)) -> Arc<[TaskInput]> {
        match self.attempt.take_if(|known| *known == attempt) {
            Some(_) => core::mem::take(&mut self.inputs).into(),
            None => Arc::default(),
        }
    }
}
