//! The Python that runs functions, as the worker starts it.

/// One module of the package: a form feed, its name, its text.
macro_rules! module {
    ($name:literal) => {
        concat!("\x0c", $name, "\n", include_str!(concat!("python/", $name, ".py")))
    };
}

/// The source of the zygote and its slots: what makes the package, and its modules, each behind those that it needs.
pub const SOURCE: &str = concat!(
    include_str!("python/__init__.py"),
    module!("restrictions"),
    module!("processes"),
    module!("records"),
    module!("versions"),
    module!("limits"),
    module!("pickling"),
    module!("output"),
    module!("data"),
    module!("libraries"),
    module!("state"),
    module!("sandbox"),
    module!("slot"),
    module!("zygote"),
);

/// The environment variable that carries the source: as an argument it would fill the process list.
pub const SOURCE_VARIABLE: &str = "RINGWISE_SLOT";

/// What `python -c` is given to run the source.
pub const BOOTSTRAP: &str =
    r#"s=__import__("os").environ.pop("RINGWISE_SLOT");exec(s.partition("\f")[0]);start(s)"#;
