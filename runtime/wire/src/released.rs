//! Aliases that keep the names of earlier releases working. Do not add new API here.

pub use crate::cluster_auth as proof;

/// The former location of `machine::message`.
pub mod peer {
    pub use machine::message::{MessageSerializer as Ink, MessageValidator as Doubt, ParseError as Fault, *};
}

/// Declares a module that re-exports one item under its former name.
macro_rules! renamed {
    ($($module:ident: $new:ident as $old:ident;)*) => {
        $(pub(crate) mod $module {
            pub use crate::$module::$new as $old;
        })*
    };
}

renamed! { link: ParseError as Fault; }
#[cfg(feature = "protocols")]
renamed! {
    frame: ParseError as Fault;
    http: ParseError as Fault;
    resp: ParseError as Fault;
    websocket: Incoming as Heard;
}

#[cfg(feature = "protocols")]
#[allow(non_upper_case_globals, reason = "this was a variant")]
impl crate::websocket::Incoming {
    #[doc(hidden)]
    /// The former name of `Closed`.
    pub const Over: Self = Self::Closed;
}
