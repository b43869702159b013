//! Names the public type aliases, hidden items and cross-crate re-exports of release 0.1.2.
//!
//! Every path that is public in a runtime crate of an earlier release is also public in 0.1.2.

use balancer::config::Network as _;
use consensus::Fault as _;
use dht::Message as _;
use dht::export::{
    Outcome as _, Reader as _, Replies as _, Reply as _, ReplyLimits as _, write_request as _,
};
use dht::framed_text::{
    HEADER as _, Outcome as _, Reply as _, Request as _, read_text as _, text_max as _, write_request as _,
};
use faas::config::{RetryPolicy as _, Tokens as _};
use machine::chance::{Chance as _, Stream as _};
use machine::deadlines::Deadlines as _;
use machine::event::{Close as _, End as _, Kept as _, Link as _, Stored as _, Why as _};
use machine::gauges::{Entry as _, Gauges as _, Value as _};
use machine::id::{LogMark as _, Seat as _};
use machine::message::{Archived as _, MessageSerializer as _, MessageValidator as _};
use machine::metrics::Histogram as _;
use machine::order::Order as _;
use machine::pipeline::{Piece as _, Pipeline as _, Ticket as _};
use machine::released::chance::{Chance as _, Stream as _};
use machine::released::deadlines::Deadlines as _;
use machine::released::gauges::{Entry as _, Gauges as _, Value as _};
use machine::released::order::Order as _;
use machine::released::pipeline::{Piece as _, Pipeline as _, Ticket as _};
use machine::released::shard::{Outbox as _, Shard as _};
use machine::released::spent::{Event as _, Spent as _};
use machine::released::{
    Chance as _, Close as _, Deadlines as _, End as _, Gauges as _, Kept as _, Link as _, LogMark as _,
    Order as _, Outbox as _, OutboxContext as _, Pipeline as _, Seat as _, Shard as _, Spent as _,
    Stored as _, Stream as _, Why as _, chance as _, deadlines as _, gauges as _, order as _, pipeline as _,
    shard as _, spent as _,
};
use machine::shard::{Outbox as _, Shard as _};
use machine::spent::{Event as _, Spent as _};
use machine::{
    Archived as _, Chance as _, Close as _, Deadlines as _, End as _, Gauges as _, Kept as _, Link as _,
    LogMark as _, Order as _, Outbox as _, OutboxContext as _, Pipeline as _, Seat as _, Shard as _,
    Spent as _, Stored as _, Stream as _, Why as _, chance as _, deadlines as _, gauges as _, order as _,
    pipeline as _, released as _, shard as _, spent as _,
};
use reactor::auth::{Credential as _, is_same as _, password as _, read as _};
use reactor::fatal::Fatal as _;
use reactor::keeper::{
    CHILDREN_MAX as _, CLEANUP_MAX as _, CORES_MAX as _, ChildUpdate as _, Isolation as _, Keeper as _,
    KeeperEvent as _, KeeperSeat as _, LAST_ACT_MAX as _, MESSAGE_MAX as _, MemoryGroups as _,
    ProcessSupervisor as _, SupervisorClient as _,
};
use reactor::log::calls::{Call as _, Calls as _, read as _};
use reactor::log::power::{Platter as _, PowerCutDisk as _};
use reactor::log::power_cut::PowerCutDisk as _;
use reactor::log::{
    DiskQueue as _, Keeping as _, Lane as _, Log as _, Opening as _, Operation as _, RECORD_MAX as _,
    RETRY_MS as _, Replayed as _, WRITE_MAX as _, WalOptions as _, calls as _, power as _, power_cut as _,
};
use reactor::option_or_api as _;
use reactor::tls::LinkTls as _;
use reactor::{
    ClusterKey as _, Doors as _, Fatal as _, Gatherer as _, Inheritance as _, Keeper as _, Key as _,
    Looked as _, MetricsHook as _, Neighbours as _, Plan as _, ReloadFn as _, Replays as _, Reread as _,
    Watch as _, auth as _, keeper as _, log as _, look as _, until_told_to_end as _, was_told_to_end as _,
};
use ringwise::app::{ClientRequest as _, Result as _};
use ringwise::http::config::{
    HttpConfig as _, Refusal as _, View as _, Watched as _, everything as _, plain as _, value as _,
};
use ringwise::http::face::{
    Face as _, Refusal as _, View as _, Watched as _, everything as _, plain as _, value as _,
};
use ringwise::http::released::face::{
    Face as _, Refusal as _, View as _, Watched as _, everything as _, plain as _, value as _,
};
use ringwise::http::released::{
    Answer as _, Ask as _, AskId as _, Content as _, Event as _, Face as _, Over as _, Site as _, face as _,
};
use ringwise::http::{
    Answer as _, Ask as _, AskId as _, Asset as _, BASIC as _, BODY_MAX as _, BodyRule as _, Content as _,
    Ended as _, Event as _, Face as _, GAUGES as _, HttpConfig as _, HttpEvent as _, HttpServer as _,
    ICON as _, JSON as _, Limits as _, MISDIRECTED as _, Message as _, Method as _, Network as _, Over as _,
    PARAMETERS_MAX as _, Parameters as _, Query as _, Request as _, RequestId as _, Response as _,
    ResponseBody as _, Route as _, SCRIPT as _, STYLE as _, Site as _, Slash as _, TEXT as _, TICKET as _,
    TIMER as _, Tokens as _, Watched as _, config as _, face as _, is_local as _, is_of_another_site as _,
    is_own_host as _, misdirected as _, page_headers as _, released as _,
};
use ringwise::prelude::{
    Address as _, Archived as _, ConnId as _, Context as _, CoreId as _, DisconnectReason as _,
    Duration as _, Input as _, Instant as _, Metrics as _, Opened as _, Peer as _, Replies as _,
    Service as _, Ticket as _, TimerId as _,
};
use ringwise::raft::Outcome as _;
use ringwise::sim::transcript::{Mismatch as _, Transcript as _, run_real as _, run_world as _};
use ringwise::sim::{
    BrokenGuarantees as _, ChildScript as _, Client as _, Counts as _, Door as _, Fate as _, Faults as _,
    Lies as _, Limits as _, Listener as _, Process as _, Runs as _, Say as _, Server as _, Setup as _,
    Simulation as _, Stage as _, World as _, for_seeds as _, seeds as _, transcript as _,
};
use ringwise::types::archived::{
    ArchivedBlobKey as _, ArchivedChildId as _, ArchivedConnId as _, ArchivedCoreCall as _,
    ArchivedCoreId as _, ArchivedInstant as _, ArchivedKey as _, ArchivedListenerId as _,
    ArchivedLogPosition as _, ArchivedNodeId as _, ArchivedPeer as _, ArchivedTicket as _,
    ArchivedTimerId as _, ArchivedWallTime as _,
};
use ringwise::types::encoding::{Batch as _, Envelope as _, Message as _, ParseError as _};
use ringwise::types::http::{
    Asked as _, Connection as _, Data as _, EndToEnd as _, Field as _, Fields as _, Framing as _, Iter as _,
    Limits as _, RequestHead as _, Target as _, Text as _, Version as _,
};
use ringwise::types::links::{Challenge as _, End as _, Hello as _, Limits as _, LinkTls as _};
use ringwise::types::metrics::{
    Entry as _, Histogram as _, MetricsCollector as _, MetricsHook as _, Value as _,
};
use ringwise::types::settings::{
    AddressLimit as _, ListenAddresses as _, PortPolicy as _, RecoveryScope as _, ReloadFn as _, TlsMode as _,
};
use ringwise::types::supervisor::{
    ChildUpdate as _, Isolation as _, ProcessSupervisor as _, SupervisorClient as _,
};
use ringwise::types::{Event as _, Key as _};
use ringwise::{
    Address as _, Archived as _, Blob as _, BlobError as _, BlobEvent as _, BlobKey as _, BlobRequest as _,
    ChildEvent as _, ChildId as _, ClusterConfig as _, ClusterKey as _, Command as _, ConnId as _,
    Context as _, CoreId as _, Dial as _, DisconnectReason as _, EventTiming as _, ExitError as _,
    Identity as _, Input as _, Instant as _, Limit as _, Limits as _, LinkEvent as _, ListenerId as _,
    Listening as _, LogPosition as _, Metrics as _, NodeId as _, Now as _, Opened as _, Peer as _,
    Piece as _, PipeKind as _, Progress as _, Recovered as _, Replies as _, ReplyQueue as _, Result as _,
    Rng as _, RuntimeConfig as _, Seed as _, Service as _, ShardInfo as _, Signal as _, Slab as _,
    StorageEvent as _, Ticket as _, TimerId as _, Timers as _, Tls as _, UpgradeHandover as _, User as _,
    WalOptions as _, WallTime as _, http as _, log as _, message as _, rkyv as _, sim as _,
};
use ringwise::{
    BlockingWork as _, Caller as _, CertificateFiles as _, CoreCall as _, CoreCallEvent as _,
    DialConfig as _, FromArchived as _, HostCertificate as _, LinkConfig as _, ManagedCertificates as _,
    Parcel as _, TlsConfig as _, TlsSession as _, TlsVersions as _, Work as _, WorkError as _,
};
use scripting::Sha as _;
use sim::{Door as _, Lies as _, World as _};
use state::Member as _;
use state::queue::Patience as _;
use state::ring::Member as _;
use state::table::{Aim as _, WARM_MAX as _};
use waves::multiprocess::Key as _;
use waves::wave::message::Word as _;
use web::config::{Refusal as _, View as _};
use web::face::{Face as _, Refusal as _, View as _, Watched as _, everything as _, plain as _, value as _};
use web::released::face::{
    Face as _, Refusal as _, View as _, Watched as _, everything as _, plain as _, value as _,
};
use web::released::{
    Answer as _, Ask as _, AskId as _, Content as _, Event as _, Face as _, Over as _, Site as _, face as _,
};
use web::{
    Answer as _, Ask as _, AskId as _, Content as _, Event as _, Face as _, Method as _, Over as _,
    Site as _, face as _, released as _,
};
use wire::cluster_auth::Challenge as _;
use wire::frame::Fault as _;
use wire::http::Fault as _;
use wire::link::{Challenge as _, Fault as _};
use wire::peer::FromArchived as _;
use wire::peer::{
    ALIGN as _, Archived as _, Batch as _, Doubt as _, Envelope as _, Envelopes as _, Fault as _,
    HEADER as _, Ink as _, Message as _, MessageSerializer as _, MessageValidator as _, ParseError as _,
    envelopes as _,
};
use wire::proof::{CHALLENGE as _, Challenge as _, End as _, KEY_MIN as _, Key as _, PROOF as _};
use wire::resp::Fault as _;
use wire::websocket::{Data as _, Heard as _, Text as _};
use wire::{peer as _, proof as _};
