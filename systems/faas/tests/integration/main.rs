//! Tests of the worker, and of the parsers on their fuzz corpora.

#[path = "../../../../fuzz/src/corpus_files.rs"]
mod corpus_files;
mod pickle_oracle;
mod recalls;
mod request_oracle;
mod worker;

#[test]
fn corpus_of_pickles_passes() {
    corpus_files::replay("faas_pickle", pickle_oracle::check);
    corpus_files::replay("pickled", pickle_oracle::check);
}

#[test]
fn corpus_of_requests_passes() {
    corpus_files::replay("faas_request", request_oracle::check);
}
