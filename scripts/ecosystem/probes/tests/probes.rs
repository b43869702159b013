//! Runs the library's probes on tokio, which is their oracle.

/// A process that one probe spawns shares all sockets until its `exec`, so it would keep the dropped listener of another probe open.
static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

macro_rules! probes {
    ($($probe:ident),* $(,)?) => {$(
        mod $probe {
            #[tokio::test]
            async fn on_tokio() {
                let _turn = crate::ONE_AT_A_TIME.lock().await;
                super::$probe().await;
            }
        }
    )*};
}

macro_rules! real_probes {
    ($($probes:tt)*) => { probes![$($probes)*]; };
}

#[path = "../../../../runtime/ringwise/tests/integration/probes"]
mod probes {
    use tokio as rt;

    mod files;
    mod listeners;
    mod process;
    mod streams;
    mod sync;
    mod tasks;
    mod time;
    mod udp;
}
