//! The names that released versions had, and what leads from them to today's. Nothing new is added here.

pub use crate::cluster_auth as proof;

/// `machine::message`.
pub mod peer {
    pub use machine::message::{MessageSerializer as Ink, MessageValidator as Doubt, ParseError as Fault, *};
}

/// The old name of one item in each of these modules.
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
    /// `Closed`.
    pub const Over: Self = Self::Closed;
}
