//! Tests what a program reports when its author has made a mistake. Each test that starts the runtime does so in a process of its own.

use ringwise::prelude::*;
use ringwise::{
    BlobEvent, BlobRequest, BlockingWork, ChildEvent, ChildId, Command, Dial, Error, NodeId, Parcel,
    StorageEvent, Tls,
};
use std::net::{SocketAddr, TcpListener};
use std::{error, fmt};

/// The environment variable that makes a test run the service.
const AS_SERVER: &str = "MISTAKES_SERVER";

#[derive(Clone, Copy)]
enum Mistake {
    Record,
    Snapshot,
    Blob,
    Child,
    ListenTls,
    DialTls(SocketAddr),
    OtherNode,
    OtherCore,
    PanicInWork,
}

/// A service that makes one mistake, and ends as soon as the runtime has reported the result.
struct Mistaken(Mistake, BlockingWork<u8, ()>);

impl Service for Mistaken {
    type Config = Mistake;
    type Message = ();

    fn start(mistake: &Mistake, _: &mut impl Context<Message = ()>) -> Self {
        Self(*mistake, BlockingWork::new().pending_max(1))
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        match self.0 {
            Mistake::Record => _ = cx.append_record(b"a"),
            Mistake::Snapshot => cx.write_snapshot(b"a"),
            Mistake::Blob => cx.blob_store(BlobRequest::List),
            Mistake::Child => {
                cx.spawn(Command { program: "true".into(), ..Command::default() });
            }
            Mistake::ListenTls => _ = cx.listen_tls(SocketAddr::from(([127, 0, 0, 1], 0))),
            Mistake::DialTls(to) => {
                let tls = Some(Tls::new("localhost"));
                cx.dial(Dial { to: to.into(), from: None, tls, by: cx.now() + Duration::from_secs(60) });
            }
            Mistake::OtherNode => {
                (0..2).for_each(|_| cx.send_to_node(NodeId(1), CoreId(0), ()));
                cx.shutdown_complete();
            }
            Mistake::OtherCore => cx.send_to_core(CoreId(1), ()),
            Mistake::PanicInWork => (0..2).for_each(|tag| self.1.run(tag, || panic!("bad salt"), cx)),
        }
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}

    fn on_close(&mut self, _: ConnId, _: DisconnectReason, cx: &mut impl Context<Message = ()>) {
        cx.shutdown_complete();
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = ()>) {
        assert_eq!(event, StorageEvent::DiskFailed);
        if matches!(self.0, Mistake::Record) { cx.fail("cannot store") } else { cx.shutdown_complete() }
    }

    fn on_blob_store(&mut self, event: BlobEvent, cx: &mut impl Context<Message = ()>) {
        cx.fail(&format!("{event:?}"));
    }

    fn on_child(&mut self, _: ChildId, event: ChildEvent, cx: &mut impl Context<Message = ()>) {
        cx.fail(&format!("{event:?}"));
    }

    fn on_work_done(&mut self, _: Ticket, result: Parcel, cx: &mut impl Context<Message = ()>) {
        // One write keeps the panic message of the other thread out of this line.
        reactor::fatal::print_line(&format!("{:?}", self.1.on_work_done(result)));
        if self.1.pending() == 0 {
            cx.shutdown_complete();
        }
    }
}

/// Runs the calling test again as the server. Checks its exit status, and that it logs each of `expected` once.
#[track_caller]
fn check(mistake: Mistake, status: i32, expected: &[&str]) {
    if std::env::var_os(AS_SERVER).is_some() {
        let runtime = Runtime::new(mistake);
        #[cfg(feature = "tls")]
        let runtime = {
            let mut tls = ringwise::TlsConfig::default();
            tls.dial = None;
            runtime.tls(tls)
        };
        return runtime.cores([reactor::allowed_cores()[0]]).run::<Mistaken>().unwrap();
    }
    let mut server = std::process::Command::new(std::env::current_exe().unwrap());
    server.args(["--exact", std::thread::current().name().unwrap(), "--nocapture"]);
    let output = server.env(AS_SERVER, "1").env_remove("RUST_LOG").output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(status), "{log}");
    assert!(expected.iter().all(|text| log.matches(text).count() == 1), "{log}");
}

#[test]
fn record_without_data_names_the_setting_in_the_exit_message() {
    check(Mistake::Record, 3, &["`Runtime::data` (the service then failed with: cannot store)"]);
}

#[test]
fn snapshot_without_data_names_the_setting_and_is_not_fatal() {
    check(Mistake::Snapshot, 0, &["`Runtime::data`"]);
}

#[test]
fn blob_without_data_names_the_setting() {
    check(Mistake::Blob, 3, &["`Runtime::data`"]);
}

#[test]
fn spawn_without_child_processes_names_the_setting() {
    check(Mistake::Child, 3, &["`Runtime::child_processes`"]);
}

#[test]
fn listener_without_tls_names_the_setting() {
    check(Mistake::ListenTls, 3, &["`Runtime::tls`"]);
}

#[test]
fn dial_without_tls_names_the_setting() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let setting = if cfg!(feature = "tls") { "`TlsConfig::dial`" } else { "enable the feature `tls`" };
    check(Mistake::DialTls(listener.local_addr().unwrap()), 0, &[setting]);
}

#[test]
fn message_without_cluster_names_the_setting() {
    check(Mistake::OtherNode, 0, &["`Runtime::cluster`"]);
}

#[test]
fn message_to_missing_core_names_the_core() {
    check(Mistake::OtherCore, 101, &["cannot send to core 1"]);
}

#[test]
fn program_survives_overload_and_a_panic_in_work() {
    let location = concat!("panicked at ", file!());
    check(Mistake::PanicInWork, 0, &[location, "(0, Err(Panicked(\"bad salt\")))", "(1, Err(Busy))"]);
}

/// An error that is neither `Send` nor `'static`.
#[derive(Debug)]
struct Borrowed<'a>(&'a str, Box<dyn error::Error>);

impl fmt::Display for Borrowed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl error::Error for Borrowed<'_> {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        Some(&*self.1)
    }
}

#[test]
fn error_is_made_from_strings_and_errors_with_their_sources() {
    fn generic(error: impl error::Error) -> ringwise::Result {
        Err(error)?
    }
    let text = String::from("a");
    let boxed: Box<dyn error::Error> = "a".into();
    for error in [text.as_str().into(), text.clone().into(), boxed.into(), Error::from_boxed("a".into())] {
        assert_eq!(error.to_string(), "a");
    }
    for middle in ["b", "b: c"] {
        let error = Borrowed(&text, Box::new(Borrowed(middle, "c".into())));
        assert_eq!(generic(error).unwrap_err().to_string(), "a: b: c");
    }
}
