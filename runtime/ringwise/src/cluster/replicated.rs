//! The handle of a replicated set, and the receiver of its messages.

use super::encoding::{MESSAGE_BYTES_MAX, Value as _, with_archive};
use super::error::Error;
use super::host::{Host, Settings};
use super::link::Responder;
use super::links::{Handler, Links};
use super::message::{Head, Kind, Request};
use super::router::Router;
use super::store::State;
use crate::shards::Sharded;
use crate::task::{current_core, spawn};
use machine::Message;
use state::hash::hash64;
use std::fmt;
use std::io::{self, ErrorKind};
use std::rc::{Rc, Weak};
use std::sync::Arc;

/// A handle of a *set*: keys with states of the type `T`, in replicated partitions. [`Cluster::replicated`](super::Cluster::replicated)
/// returns it. The handle is cheap to clone, and any core can use it. Its methods panic outside a task.
pub struct Replicated<T> {
    settings: Arc<Settings>,
    /// A core without partitions has no router.
    routers: Sharded<Option<Router<T>>>,
}

/// Receives a set's messages on one core. If the sender has another number of cores, many belong to other cores.
struct Receiver<T> {
    host: Weak<Host<T>>,
    set: Replicated<T>,
}

impl<T: State> Replicated<T> {
    /// Recovers the copies on all cores, and then lets them run.
    pub(super) async fn open(settings: Settings) -> io::Result<Self> {
        let links = || Links::local().expect("every core of a node has links");
        let settings = Arc::new(settings);
        let shared = settings.clone();
        let routers = Sharded::start_on_each_core(async move |_| {
            Ok(Host::open(shared, links()).await?.map(Router::new))
        });
        let set = Self { settings, routers: routers.await? };
        let handle = set.clone();
        let start = async move |router: &Option<Router<T>>| {
            let host = router.as_ref().map(|router| &router.host);
            host.into_iter().for_each(Host::spawn_tasks);
            let channel = handle.settings.channel;
            links().register(
                channel,
                Rc::new(Receiver { host: host.map_or_else(Weak::new, Rc::downgrade), set: handle }),
            );
            Ok(())
        };
        set.routers.call_all(start).await?;
        Ok(set)
    }

    /// Executes a command on the state of a key, and returns the reply once a majority of the partition's copies has the command on disk.
    ///
    /// The write is forwarded to the partition's leader, and repeated through a failover until the
    /// [request timeout](super::Config::request_timeout). It is never applied twice. It begins at once, even if you await it later, and
    /// dropping the future may or may not prevent it. Writes that overlap in time may be applied in any order.
    ///
    /// # Errors
    /// Fails if there is no reply in time. [`Error::may_have_run`] tells whether the write can have taken effect.
    #[track_caller]
    pub fn write<K: AsRef<[u8]>>(
        &self,
        key: K,
        command: T::Write,
    ) -> impl Future<Output = Result<T::Reply, Error>> + use<T, K> {
        self.request(Kind::Write, key.as_ref(), &command)
    }

    /// Answers a query from the state of a key. The read is linearizable: it sees every write that was acknowledged before it began, on
    /// any node. It takes a round trip from the leader to a majority, but no disk.
    ///
    /// # Errors
    /// Fails with [`Error::Unavailable`] if there is no reply in time.
    #[track_caller]
    pub fn read<K: AsRef<[u8]>>(
        &self,
        key: K,
        query: T::Read,
    ) -> impl Future<Output = Result<T::Reply, Error>> + use<T, K> {
        self.request(Kind::Read, key.as_ref(), &query)
    }

    /// Returns the number of partitions.
    #[must_use]
    pub fn partitions(&self) -> usize {
        self.settings.owners.len()
    }

    /// Returns the partition of a key. It is the same as for [`Sharded::partition_of`], on every node and in every release.
    #[must_use]
    pub fn partition_of(&self, key: impl AsRef<[u8]>) -> usize {
        (hash64(key.as_ref(), 0) % self.partitions() as u64) as usize
    }

    /// Returns the partitions that this node leads, in ascending order. The result may be outdated at once, so use it only for monitoring.
    ///
    /// # Errors
    /// Fails if the runtime is ending.
    pub async fn led_partitions(&self) -> io::Result<Vec<usize>> {
        let of_core =
            async |router: &Option<Router<T>>| Ok(router.as_ref().map(|router| router.host.led_partitions()));
        let mut led = Vec::from_iter(self.routers.call_all(of_core).await?.into_iter().flatten().flatten());
        led.sort_unstable();
        Ok(led)
    }

    #[track_caller]
    fn request<M: Message>(
        &self,
        kind: Kind,
        key: &[u8],
        body: &M,
    ) -> impl Future<Output = Result<T::Reply, Error>> + use<T, M> {
        let partition = self.partition_of(key) as u16;
        let message = with_archive(body, |archive| {
            (key.len() + archive.len() <= MESSAGE_BYTES_MAX)
                .then(|| Request::message(kind, partition, key, archive))
        });
        let call = match message {
            Some(message) => Ok(self.on_owner(partition, async move |router| {
                router.submit(partition, message, kind == Kind::Write).await
            })),
            None => Err(Error::TooLarge),
        };
        async move {
            let is_refused = |error: io::Error| error.kind() == ErrorKind::ResourceBusy;
            let reply = call?
                .await
                .map_err(|error| if is_refused(error) { Error::Unavailable } else { Error::Unknown })??;
            T::Reply::decode(&reply).ok_or(Error::Failed)
        }
    }

    #[track_caller]
    pub(super) fn on_owner<R: Send + 'static>(
        &self,
        partition: u16,
        body: impl AsyncFnOnce(&Router<T>) -> R + Send + 'static,
    ) -> crate::shards::Call<R> {
        let core = self.settings.owners[usize::from(partition)];
        self.routers.call_partition(core.index(), async |router| {
            Ok(body(router.as_ref().expect("an owner has a router")).await)
        })
    }
}

impl<T: State> Handler for Receiver<T> {
    fn on_message(&self, node: u16, message: &[u8], responder: Option<Responder>) {
        let Some((head, body)) = Head::read(message) else { return };
        let Some(owner) = self.set.settings.owners.get(usize::from(head.partition)) else { return };
        if *owner == current_core() {
            return self.host.upgrade().map_or((), |host| host.on_message(node, head, body, responder));
        }
        let (body, is_call) = (body.to_vec(), responder.is_some());
        let call = self.set.on_owner(head.partition, async move |router| {
            let (responder, outcome) = is_call.then(Responder::local).unzip();
            router.host.on_message(node, head, &body, responder);
            outcome?.await.ok()
        });
        spawn(async move {
            if let (Ok(Some(reply)), Some(responder)) = (call.await, responder) {
                responder.reply(&[&reply]);
            }
        });
    }

    fn on_link(&self, node: u16, is_up: bool) {
        self.host.upgrade().into_iter().for_each(|host| host.on_link(node, is_up));
    }
}

impl<T> Clone for Replicated<T> {
    fn clone(&self) -> Self {
        Self { settings: self.settings.clone(), routers: self.routers.clone() }
    }
}

impl<T> fmt::Debug for Replicated<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Replicated").field(&self.settings.name).finish()
    }
}
