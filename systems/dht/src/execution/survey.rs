//! Runs [surveys of the keys](crate::stats::key_survey) for the status page. A survey is a background scan that collects key statistics.

use crate::execution::dataset::Dataset;
use crate::message::DhtContext;
use crate::stats::key_survey::{DURATION_MIN_MS, KeyReport, KeySurvey};
use crate::timer::Timer;
use core::time::Duration;
use dht_data::commands::request::{self, Request};
use dht_data::protocol::buffer::Buffer;
use machine::WallTime;

/// The pause between the steps of a scan, which keeps its share of the core at a few per cent.
const STEP_INTERVAL: Duration = Duration::from_millis(1);
/// The maximum age of a reported result. An older result is not reported, so that a page which is opened again does not show outdated
/// figures first.
const AGE_MAX_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct Surveys {
    running: Option<Box<KeySurvey>>,
    /// The last result, and the time at which its survey ended.
    last: Option<(KeyReport, WallTime)>,
}

impl Surveys {
    #[inline]
    pub(super) fn record(&mut self, request: &Request<'_>) {
        if let Some(survey) = &mut self.running {
            request.command.keys_of(request.words).for_each(|key| survey.record_use(request.database, key));
        }
    }

    /// Forgets the surveys after the stores have moved or the time has gone back.
    pub(super) fn abandon(&mut self) {
        *self = Self::default();
    }

    pub(super) fn record_all(&mut self, requests: &Buffer) {
        if self.running.is_some() {
            request::for_each(requests, |request| self.record(request));
        }
    }

    /// Returns the result of the last survey, if it is recent, and begins a new survey unless a survey is already running.
    pub(crate) fn request(&mut self, data: &mut Dataset, cx: &mut impl DhtContext) -> Option<KeyReport> {
        if !data.is_holder() {
            return Some(KeyReport::default());
        }
        if self.running.is_none() && !data.stores.is_empty() {
            let random = data.keyspace().random();
            self.running = Some(Box::new(KeySurvey::new(data.now(), random)));
            cx.set_timer(Timer::Survey.id(), STEP_INTERVAL);
        }
        let last =
            self.last.as_ref().filter(|(_, ended_at)| data.now().millis() - ended_at.millis() <= AGE_MAX_MS);
        last.map(|(report, _)| report.clone())
    }

    pub(super) fn on_timer(&mut self, data: &Dataset, cx: &mut impl DhtContext) {
        let Some(survey) = &mut self.running else { return };
        let is_scanned = !data.stores.is_empty() && survey.scan_some(&data.stores, data.now());
        match DURATION_MIN_MS.saturating_sub(survey.duration_ms(data.now())) {
            _ if !is_scanned => cx.set_timer(Timer::Survey.id(), STEP_INTERVAL),
            0 => self.last = self.running.take().map(|survey| (survey.finish(data.now()), data.now())),
            left_ms => cx.set_timer(Timer::Survey.id(), Duration::from_millis(left_ms)),
        }
    }
}
