//! Extends `workspace-features` for the packages that depend on `tls`, so that the others need not wait for AWS-LC to compile.
