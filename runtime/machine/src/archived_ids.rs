//! Adds `to_native` to rkyv's archived forms of ids and times, so that they are converted in the same way as archived numbers.

use crate::message::FromArchived;
use crate::{blob_store, id, reply_queue, time};

macro_rules! to_native {
    ($($archived:ty => $native:ty,)*) => {$(
        impl $archived {
            /// Returns the value that was sent.
            #[inline]
            #[must_use]
            pub fn to_native(&self) -> $native {
                FromArchived::from_archived(self)
            }
        }
    )*};
}

to_native! {
    blob_store::ArchivedBlobKey => blob_store::BlobKey,
    id::ArchivedChildId => id::ChildId,
    id::ArchivedConnId => id::ConnId,
    id::ArchivedCoreId => id::CoreId,
    id::ArchivedKey => id::Key,
    id::ArchivedListenerId => id::ListenerId,
    id::ArchivedLogPosition => id::LogPosition,
    id::ArchivedNodeId => id::NodeId,
    id::ArchivedPeer => id::Peer,
    id::ArchivedTimerId => id::TimerId,
    reply_queue::ArchivedTicket => reply_queue::Ticket,
    time::ArchivedInstant => time::Instant,
    time::ArchivedWallTime => time::WallTime,
}
