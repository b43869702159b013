//! Runs the library's probes on tokio, which is their oracle.

macro_rules! probes {
    ($($probe:ident),* $(,)?) => {$(
        mod $probe {
            #[tokio::test]
            async fn on_tokio() {
                super::$probe().await;
            }
        }
    )*};
}

macro_rules! real_probes {
    ($($probes:tt)*) => { probes![$($probes)*]; };
}

#[path = "../../../runtime/ringwise/tests/integration/probes"]
mod probes {
    use tokio as rt;

    mod files;
    mod listeners;
    mod process;
    mod streams;
    mod tasks;
    mod time;
    mod udp;
}
