//! The embedded Python source of the slots (the processes that run tasks) and of the zygote (the process that forks the slots).

/// Embeds one module of the package as a form feed, its name, a newline and its source.
macro_rules! module {
    ($name:literal) => {
        concat!("\x0c", $name, "\n", include_str!(concat!("python/", $name, ".py")))
    };
}

/// The source that starts the zygote. It reads the zygote's settings from standard input, and loads the modules that they contain.
pub const SOURCE: &str = include_str!("python/__init__.py");

/// The modules of the zygote and its slots, in dependency order. They are sent with the settings, because Linux limits an environment
/// variable to 128 KiB.
pub(crate) const MODULES: &str = concat!(
    module!("restrictions"),
    module!("processes"),
    module!("termination"),
    module!("records"),
    module!("versions"),
    module!("limits"),
    module!("pickling"),
    module!("exception_classes"),
    module!("recalls"),
    module!("live_output"),
    module!("output"),
    module!("data"),
    module!("inputs"),
    module!("nested"),
    module!("libraries"),
    module!("environment"),
    module!("resources"),
    module!("state"),
    module!("variables"),
    module!("project"),
    module!("discarded_files"),
    module!("set_up"),
    module!("initializer"),
    module!("application"),
    module!("account"),
    module!("sandbox"),
    module!("slot"),
    module!("app_loader"),
    module!("app_log"),
    module!("app_progress"),
    module!("app_sentry"),
    module!("soft_limit"),
    module!("app_slot"),
    module!("zygote"),
);

/// Embeds modules of the client package as pairs of name and source.
macro_rules! client {
    ($($name:ident)*) => {
        &[$((
            stringify!($name),
            include_str!(concat!("../client/src/ringwise/", stringify!($name), ".py")),
        )),*]
    };
}

/// The client package, which tasks import to submit tasks. The worker sends the package to the zygote together with the zygote's settings.
pub(crate) const CLIENT: &[(&str, &str)] = client! {
    app app_connections app_control app_eager app_periodic app_result
    app_attempt app_current app_django_results app_django_schedules app_group_result app_payload app_registry app_request app_routes app_task app_worker
    app_batches canvas celery_package exceptions result signals states
    app_progress app_settings argument_text celery_options next_ids running
    app_schedules schedules
    __init__ _version addresses background backlog by_name calls children client connection data errors exiting forms function futures
    generators groups initializer inner_imports inspection kinds lazy manifest mapping modules names nested notebook open_maps outcomes pickler
    pickling pool_errors progress registration status_requests task_ids tasks tls tracking unchanged uncopyable variables
};

/// The environment variable that passes the source to Python. A command-line argument would clutter the process list.
pub const SOURCE_VARIABLE: &str = "RINGWISE_SLOT";

/// The argument of `python -c` that runs the source.
pub const BOOTSTRAP: &str =
    r#"s=__import__("os").environ.pop("RINGWISE_SLOT");exec(s.partition("\f")[0]);start(s)"#;
