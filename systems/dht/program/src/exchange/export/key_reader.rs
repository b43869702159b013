//! Reads one key of a running server, in steps that can be pipelined with the steps for other keys.
//!
//! The key can change between any two commands. Each step therefore reads the expiry both before and after it reads the values, and the
//! step is repeated if the two expiries differ. A large collection is read in pages, one page per step. The indexes of a list shift
//! when an element is pushed or popped, so a list of several pages is read under `WATCH`. The other types do not need `WATCH`: a scan
//! of a hash, a set or a sorted set returns every element that exists for the whole scan, and the entries of a stream never move.

use super::key_commands::{KeyCommands, write_with};
use super::source::{GONE, Replied, Source, array, integer, scan_page, string, strings};
use super::stream_reader::{StreamPage, StreamReader};
use crate::exchange::refusal::{Detail, Refusal};
use dht::export::write_set;
use machine::WallTime;
use reactor::ExitError;
use wire::resp::{Reply, write_request};

/// The values of a hash are requested by field name. Names are added to a request until their total size reaches this many bytes.
const NAMES_BYTES_MAX: usize = 16 * 1024;

/// If a list changes while its pages are read, it is read again with a single LRANGE, provided that it has at most this many bytes.
const WHOLE_LIST_MAX: usize = 32 * 1024 * 1024;

/// A key is left out of the export if one step has been tried this many times, or if the read of the whole key has been started this
/// many times.
const TRIES_MAX: usize = 100;
const LARGE_LIST_TRIES_MAX: usize = 3;

const HAS_OUTLINE: &str = "the pages of a stream follow its outline";

pub(super) enum Progress {
    Unfinished,
    /// The key is unfinished and has more than one page. The caller must run its remaining steps alone, without pipelining them with
    /// the steps for other keys.
    Large,
    /// The commands that create the key.
    Done(Vec<u8>),
    Gone,
    OtherType(String),
    Failed(String),
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Type,
    String,
    ScanHash,
    ScanSet,
    ScanSortedSet,
    /// Reads the values and expiries of the fields that HSCAN returned.
    Fields,
    ListStart,
    Watch,
    /// Reads a page of a watched list. The value is the length of the whole list.
    ListPage(usize),
    /// Finds out whether the watched list has changed.
    Exec,
    WholeList,
    StreamOutline,
    StreamPage,
}

/// The result of a step that reads values.
enum Page {
    String(Option<Vec<u8>>),
    Scan(Vec<u8>, Vec<Vec<u8>>),
    /// The value and the expiry of each field.
    Fields(Vec<Option<Vec<u8>>>, Vec<i64>),
    Elements(Vec<Vec<u8>>),
    StreamOutline(Box<StreamReader>),
    Stream(StreamPage),
    /// The expiry of a field changed while its value was read.
    Inconsistent,
}

#[derive(Default)]
pub(super) struct KeyReader {
    key: Vec<u8>,
    step: Step,
    commands: KeyCommands,
    expiry: Option<i64>,
    /// The cursor of a scan, and the field names that HSCAN returned and whose values have not been read yet.
    cursor: Vec<u8>,
    names: Vec<Vec<u8>>,
    stream: Option<Box<StreamReader>>,
    repeats: usize,
    restarts: usize,
}

impl KeyReader {
    pub(super) fn new(key: Vec<u8>) -> Self {
        Self { key, cursor: b"0".to_vec(), ..Self::default() }
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    /// Appends the requests of the next step.
    pub(super) fn ask(&self, source: &Source, requests: &mut Vec<u8>) {
        let key = &*self.key;
        let plain: &[&[&[u8]]] = match self.step {
            Step::Type => &[&[b"TYPE", key]],
            Step::Watch => &[&[b"UNWATCH"], &[b"WATCH", key], &[b"LLEN", key]],
            Step::Exec => &[&[b"MULTI"], &[b"EXEC"]],
            _ => {
                source.ask_expiry(requests, key);
                self.ask_page(source, requests);
                return source.ask_expiry(requests, key);
            }
        };
        plain.iter().for_each(|words| write_request(requests, words));
    }

    fn ask_page(&self, source: &Source, requests: &mut Vec<u8>) {
        let key = &*self.key;
        match self.step {
            Step::String => write_request(requests, &[b"GET", key]),
            Step::ScanHash if source.has_field_expiry => self.ask_scan(b"HSCAN", &[b"NOVALUES"], requests),
            Step::ScanHash => self.ask_scan(b"HSCAN", &[], requests),
            Step::ScanSet => self.ask_scan(b"SSCAN", &[], requests),
            Step::ScanSortedSet => self.ask_scan(b"ZSCAN", &[], requests),
            Step::StreamOutline => StreamReader::ask_outline(key, self.page_size(), requests),
            Step::StreamPage => self.stream.as_ref().expect(HAS_OUTLINE).ask(key, self.page_size(), requests),
            Step::Fields => {
                let names = &self.names[..self.next_fields()];
                let count = names.len().to_string();
                let expiries: &[&[u8]] = &[b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()];
                for words in [expiries, &[b"HMGET", key], expiries] {
                    write_with(requests, words, names);
                }
            }
            Step::WholeList => write_request(requests, &[b"LRANGE", key, b"0", b"-1"]),
            _ => {
                let [first, last] = [self.commands.count, self.commands.count + self.page_size() - 1]
                    .map(|index| index.to_string());
                write_request(requests, &[b"LRANGE", key, first.as_bytes(), last.as_bytes()]);
            }
        }
    }

    fn ask_scan(&self, command: &[u8], options: &[&[u8]], requests: &mut Vec<u8>) {
        let count = self.page_size().to_string();
        write_request(
            requests,
            &[&[command, &self.key, &self.cursor, b"COUNT", count.as_bytes()], options].concat(),
        );
    }

    /// Returns the number of elements to request. Each repetition of a step halves that number.
    fn page_size(&self) -> usize {
        self.commands.page_size().unbounded_shr(self.repeats as u32).max(1)
    }

    /// Returns how many of the fields in `names` the next step reads.
    fn next_fields(&self) -> usize {
        let mut bytes = 0;
        let fits = |name: &&Vec<u8>| {
            let has_room = bytes < NAMES_BYTES_MAX;
            bytes += name.len();
            has_room
        };
        self.names.iter().take(self.page_size()).take_while(fits).count()
    }

    /// Receives the replies to the requests of `ask`.
    pub(super) fn receive(&mut self, source: &mut Source) -> Result<Progress, ExitError> {
        let server = &mut source.server;
        let progress = match self.step {
            Step::Type => server.receive(string)?.map(|name| self.on_type(&name.unwrap_or_default())),
            Step::Watch => {
                server.receive(|_| ())?;
                let watched = server.receive(string)?;
                server.receive(integer)?.map(|length| {
                    self.commands = KeyCommands::new(&self.key);
                    // A user who may not send WATCH can still read the whole list with one LRANGE.
                    self.go_to(if watched.is_ok() {
                        Step::ListPage(length as usize)
                    } else {
                        Step::WholeList
                    })
                })
            }
            Step::Exec => {
                server.receive(|_| ())?;
                Ok(self.on_exec(server.receive(|reply| matches!(reply, Reply::Array(_)))?))
            }
            _ => {
                let before = source.receive_expiry()?;
                let page = self.receive_page(source)?;
                let after = source.receive_expiry()?;
                page.and_then(|page| Ok(self.on_page(page, before?, after?, source)))
            }
        };
        Ok(progress.unwrap_or_else(|error| self.on_error(error)))
    }

    fn on_error(&mut self, error: String) -> Progress {
        let is_paged = matches!(
            self.step,
            Step::Fields | Step::ListStart | Step::ListPage(_) | Step::StreamOutline | Step::StreamPage
        );
        let refusal = Refusal::of(&error);
        // These errors mean that the key was deleted or changed while it was being read.
        if matches!(refusal, Refusal::KeyChanged | Refusal::General(Detail::NoSuchKey)) {
            self.restart(TRIES_MAX)
        } else if matches!(refusal, Refusal::General(_)) && is_paged && self.page_size() > 1 {
            // dht refuses a request whose reply would be too long. Repeating the step halves the page size.
            self.repeat()
        } else {
            Progress::Failed(error)
        }
    }

    fn receive_page(&self, source: &mut Source) -> Result<Replied<Page>, ExitError> {
        let server = &mut source.server;
        Ok(match self.step {
            Step::String => server.receive(string)?.map(Page::String),
            Step::StreamOutline => server
                .receive(|reply| StreamReader::begin(&self.key, reply))?
                .map(Box::new)
                .map(Page::StreamOutline),
            Step::StreamPage => self.stream.as_ref().expect(HAS_OUTLINE).receive(server)?.map(Page::Stream),
            Step::ScanHash | Step::ScanSet | Step::ScanSortedSet => {
                server.receive(scan_page)?.map(|(cursor, words)| Page::Scan(cursor, words))
            }
            Step::Fields => {
                let before = server.receive(|reply| array(reply, integer))?;
                let values = server.receive(|reply| array(reply, string))?;
                let after = server.receive(|reply| array(reply, integer))?;
                values.and_then(|values| {
                    let (before, after) = (before?, after?);
                    Ok(if before == after { Page::Fields(values, after) } else { Page::Inconsistent })
                })
            }
            _ => server.receive(strings)?.map(Page::Elements),
        })
    }

    fn on_type(&mut self, name: &[u8]) -> Progress {
        self.commands = KeyCommands::new(&self.key);
        match name {
            b"string" => self.go_to(Step::String),
            b"hash" => self.go_to(Step::ScanHash),
            b"list" => self.go_to(Step::ListStart),
            b"set" => self.go_to(Step::ScanSet),
            b"zset" => self.go_to(Step::ScanSortedSet),
            b"stream" => self.go_to(Step::StreamOutline),
            b"none" => Progress::Gone,
            _ => Progress::OtherType(format!("its type is {}", name.escape_ascii())),
        }
    }

    /// Handles a page. `before` and `after` are the key's expiry as it was read before and after the page.
    fn on_page(&mut self, page: Page, before: i64, after: i64, source: &Source) -> Progress {
        self.expiry = (after >= 0).then_some(after);
        match page {
            _ if after == GONE => Progress::Gone,
            _ if !source.is_same_expiry(before, after) => self.repeat(),
            Page::Inconsistent => self.repeat(),
            Page::String(None) => Progress::Gone,
            Page::String(Some(value)) => {
                let mut commands = Vec::new();
                let expiry = self.expiry.map(|at| WallTime::from_millis(at as u64));
                write_set(&mut commands, &self.key, &value, expiry);
                Progress::Done(commands)
            }
            Page::Scan(cursor, words) => self.on_scan(cursor, words, source),
            Page::Fields(values, expiries) => self.on_fields(values, &expiries),
            Page::Elements(elements) => self.on_elements(&elements),
            Page::StreamOutline(stream) => {
                self.stream = Some(stream);
                self.go_to(Step::StreamPage)
            }
            Page::Stream(page) => self.on_stream_page(page),
        }
    }

    fn on_scan(&mut self, cursor: Vec<u8>, mut words: Vec<Vec<u8>>, source: &Source) -> Progress {
        let is_first_of_several = self.cursor == b"0" && cursor != b"0";
        self.cursor = cursor;
        match self.step {
            Step::ScanSet => self.commands.add(b"SADD", &self.key, &words, 1),
            Step::ScanSortedSet => {
                words.chunks_mut(2).for_each(<[_]>::reverse);
                self.commands.add(b"ZADD", &self.key, &words, 2);
            }
            _ if source.has_field_expiry => self.names = words,
            _ => self.commands.add(b"HSET", &self.key, &words, 2),
        }
        let progress = self.continue_scan(self.step);
        if is_first_of_several { Progress::Large } else { progress }
    }

    fn on_stream_page(&mut self, page: StreamPage) -> Progress {
        let mut stream = self.stream.take().expect(HAS_OUTLINE);
        let (entries, has_more) = stream.on_page(page, self.page_size(), &mut self.commands.bytes);
        self.commands.count += entries;
        if !has_more {
            stream.finish(&mut self.commands.bytes);
            return self.finish();
        }
        self.stream = Some(stream);
        self.go_to(Step::StreamPage);
        Progress::Large
    }

    fn on_fields(&mut self, values: Vec<Option<Vec<u8>>>, expiries: &[i64]) -> Progress {
        let (mut pairs, mut commands) = (Vec::new(), Vec::new());
        for ((name, value), &expiry) in self.names.drain(..self.next_fields()).zip(values).zip(expiries) {
            let Some(value) = value.filter(|_| expiry != GONE) else { continue };
            if expiry >= 0 {
                let at = expiry.to_string();
                write_request(
                    &mut commands,
                    &[b"HPEXPIREAT", &self.key, at.as_bytes(), b"FIELDS", b"1", &name],
                );
            }
            pairs.extend([name, value]);
        }
        self.commands.add(b"HSET", &self.key, &pairs, 2);
        self.commands.bytes.extend(commands);
        self.continue_scan(Step::ScanHash)
    }

    fn continue_scan(&mut self, scan: Step) -> Progress {
        if !self.names.is_empty() {
            self.go_to(Step::Fields)
        } else if self.cursor == b"0" {
            self.finish()
        } else {
            self.go_to(scan)
        }
    }

    fn on_elements(&mut self, elements: &[Vec<u8>]) -> Progress {
        if self.step == Step::ListStart && elements.len() == self.page_size() {
            self.go_to(Step::Watch);
            return Progress::Large;
        }
        self.commands.add(b"RPUSH", &self.key, elements, 1);
        match self.step {
            Step::ListPage(length) if self.commands.count < length && !elements.is_empty() => {
                self.go_to(self.step)
            }
            Step::ListPage(_) => self.go_to(Step::Exec),
            _ => self.finish(),
        }
    }

    fn on_exec(&mut self, is_unchanged: bool) -> Progress {
        if is_unchanged {
            self.finish()
        } else if self.commands.bytes.len() <= WHOLE_LIST_MAX {
            self.commands = KeyCommands::new(&self.key);
            self.go_to(Step::WholeList)
        } else {
            self.restart(LARGE_LIST_TRIES_MAX)
        }
    }

    fn go_to(&mut self, step: Step) -> Progress {
        self.step = step;
        self.repeats = 0;
        Progress::Unfinished
    }

    fn finish(&mut self) -> Progress {
        // A stream is the only collection that can be empty. If a key of another type exists but no element was read, all its elements
        // must have been replaced during the read, so the read starts again.
        if self.commands.count == 0 && self.step != Step::StreamPage {
            return self.restart(TRIES_MAX);
        }
        if let Some(at) = self.expiry {
            write_request(&mut self.commands.bytes, &[b"PEXPIREAT", &self.key, at.to_string().as_bytes()]);
        }
        Progress::Done(std::mem::take(&mut self.commands.bytes))
    }

    fn repeat(&mut self) -> Progress {
        self.repeats += 1;
        try_again(self.repeats < TRIES_MAX)
    }

    fn restart(&mut self, tries_max: usize) -> Progress {
        *self = Self { restarts: self.restarts + 1, ..Self::new(std::mem::take(&mut self.key)) };
        try_again(self.restarts < tries_max)
    }
}

fn try_again(has_tries_left: bool) -> Progress {
    if has_tries_left { Progress::Unfinished } else { Progress::Failed("it changes all the time".to_owned()) }
}
