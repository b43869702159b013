//! Types that appear in signatures elsewhere in this crate, and that most programs never need to name.

#[doc(inline)]
pub use machine::{
    Event, EventTiming, LookupFailure, Piece, ReplyQueue, RunAs, Slab, StopCause, Trust, id::Key,
};

#[cfg(feature = "http")]
pub use crate::sim_http::{MockRequest, PendingHttp};

/// The forms in which IDs and times appear in a received message.
pub mod archived {
    #[doc(inline)]
    pub use machine::{
        ArchivedCoreCall,
        blob_store::ArchivedBlobKey,
        id::{
            ArchivedChildId, ArchivedConnId, ArchivedCoreId, ArchivedKey, ArchivedListenerId,
            ArchivedLogPosition, ArchivedNodeId, ArchivedPeer, ArchivedTimerId,
        },
        reply_queue::ArchivedTicket,
        time::{ArchivedInstant, ArchivedWallTime},
    };
}

/// The trait of all [messages](crate::guide::messages), and their encoding.
pub mod encoding {
    #[doc(inline)]
    pub use machine::message::{Batch, Envelope, Message, ParseError};
}

/// The parts of parsed HTTP and WebSocket messages.
#[cfg(feature = "http")]
pub mod http {
    #[doc(inline)]
    pub use wire::{
        http::{
            Asked, Connection, EndToEnd, Field, Fields, Framing, Iter, Limits, RequestHead, Target, Version,
        },
        websocket::{Data, Text},
    };
}

/// The limits and the handshake of links between nodes.
pub mod links {
    #[doc(inline)]
    pub use wire::{
        cluster_auth::End,
        link::{Challenge, Hello, Limits},
        link_tls::LinkTls,
    };
}

/// The contents of [`Metrics`](crate::Metrics), and their collection from all cores.
pub mod metrics {
    #[doc(inline)]
    pub use machine::metrics::{Entry, Histogram, Value};
    #[doc(inline)]
    pub use reactor::{MetricsCollector, MetricsHook};
}

/// The settings of [`RuntimeConfig`](crate::RuntimeConfig) for listeners, the log, reloading, upgrades and blocking work.
pub mod settings {
    #[doc(inline)]
    pub use reactor::{
        AddressLimit, ListenAddresses, PortPolicy, RecoveryScope, ReloadFn, TlsMode, UpgradeHandover,
        WalOptions, WorkOptions,
    };
}

/// The parts of a [`TlsConfig`](crate::TlsConfig).
#[cfg(feature = "tls")]
pub mod tls {
    #[doc(inline)]
    pub use ::tls::{CertificateFiles, HostCertificate, LinkConfig, ManagedCertificates, TlsVersions};
}

/// The process that starts and watches [child processes](crate::guide::child_processes).
pub mod supervisor {
    #[doc(inline)]
    pub use reactor::supervisor::{ChildUpdate, Isolation, ProcessSupervisor, SupervisorClient};
}
