//! Compatibility items for programs written against earlier releases. Do not add new features here.

use crate::network::ports::{Guard, Ports};
use crate::options::Common;
use reactor::ExitError;

impl Common {
    #[doc(hidden)]
    /// Calls [`Ports::check`] for the `--listen` address.
    pub fn refuse_strangers(&self, is_guarded: bool) -> Result<(), ExitError> {
        Ports::new(self).check("--listen", self.listen, Guard::Token(is_guarded))
    }
}
