//! Distributions in the file formats of HdrHistogram: `.hgrm` and `.hlog`.

use crate::measurement::histogram;
use data_encoding::BASE64;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::Deserializer;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogIterator, IntervalLogWriterBuilder, LogEntry};
use std::fmt::Write as _;
use std::io;
use std::time::Duration;

const INTERVALS_MAX: usize = 100_000;
/// The number of nanoseconds in a microsecond. An `.hlog` file is in nanoseconds, as HdrHistogram's own tools expect.
const NANOS: u64 = 1_000;
/// The largest value (five minutes) and the number of significant digits in an `.hlog` file. The file has one more
/// significant digit than loadgen's histograms, so that each value is read back into the same bucket.
const LOG_BOUNDS: (u64, u8) = (300_000_000 * NANOS, 4);
/// If the first line of an `.hlog` file ends with this text, the file is in microseconds, as written by earlier
/// versions of loadgen.
const MICROSECONDS_MARK: &[u8] = b"in microseconds";

/// Formats a percentile distribution in milliseconds, for HdrHistogram plotters. The rows get denser towards the tail: there are five rows
/// from 0 to 50 %, five from 50 to 75 %, and so on.
pub(super) fn hgrm(histogram: &Histogram<u64>) -> String {
    let mut text =
        format!("{:>12} {:>14} {:>10} {:>14}\n\n", "Value", "Percentile", "TotalCount", "1/(1-Percentile)");
    let mut below = 0;
    for step in histogram.iter_quantiles(5) {
        below += step.count_since_last_iteration();
        let (value, quantile) = (step.value_iterated_to() as f64 / 1e3, step.quantile_iterated_to());
        let _ = match quantile < 1.0 {
            true => {
                writeln!(text, "{value:12.3} {quantile:14.12} {below:10} {:14.2}", 1.0 / (1.0 - quantile))
            }
            false => writeln!(text, "{value:12.3} {quantile:14.12} {below:10}"),
        };
    }
    let (mean, deviation) = (histogram.mean() / 1e3, histogram.stdev() / 1e3);
    let (max, count) = (histogram.max() as f64 / 1e3, histogram.len());
    let _ = writeln!(text, "#[Mean    = {mean:12.3}, StdDeviation   = {deviation:12.3}]");
    let _ = writeln!(text, "#[Max     = {max:12.3}, Total count    = {count:12}]");
    let sub_buckets = 2048;
    let buckets = (histogram.high() / sub_buckets).max(1).ilog2() + 2;
    let _ = writeln!(text, "#[Buckets = {buckets:12}, SubBuckets     = {sub_buckets:12}]");
    text
}

/// Returns an interval log with one histogram per second. Each entry of `seconds` pairs a second, counted from the
/// start of the run, with its histogram. Such logs can be merged and compared exactly.
pub(super) fn hlog(seconds: &[(u64, Histogram<u64>)]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut serializer = V2DeflateSerializer::new();
    let mut builder = IntervalLogWriterBuilder::new();
    builder.add_comment("one histogram of response times a second, in nanoseconds; maxima in milliseconds");
    let mut writer = builder.with_max_value_divisor(1e6).begin_log_with(&mut bytes, &mut serializer)?;
    let (max, digits) = LOG_BOUNDS;
    let mut in_nanos = Histogram::<u64>::new_with_max(max, digits).expect("the bounds are valid");
    for (second, histogram) in seconds {
        in_nanos.reset();
        for at in histogram.iter_recorded() {
            let nanos = histogram.median_equivalent(at.value_iterated_to()) * NANOS;
            in_nanos.saturating_record_n(nanos, at.count_since_last_iteration());
        }
        let (start, span) = (Duration::from_secs(*second), Duration::from_secs(1));
        writer
            .write_histogram(&in_nanos, start, span, None)
            .map_err(|error| io::Error::other(format!("{error:?}")))?;
    }
    Ok(bytes)
}

pub(super) fn read_hlog(bytes: &[u8]) -> Result<Vec<Histogram<u64>>, String> {
    let mut deserializer = Deserializer::new();
    let mut all = Vec::new();
    let head = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let unit = if head.ends_with(MICROSECONDS_MARK) { 1 } else { NANOS };
    for entry in IntervalLogIterator::new(bytes) {
        let entry = entry.map_err(|_| "the file is not a histogram log".to_owned())?;
        let LogEntry::Interval(interval) = entry else { continue };
        if all.len() >= INTERVALS_MAX {
            return Err(format!("the file has more than {INTERVALS_MAX} intervals"));
        }
        all.push(read_encoded(&mut deserializer, interval.encoded_histogram(), unit)?);
    }
    Ok(all)
}

/// Decodes one histogram. Its values are divided by `unit` to get microseconds, so `unit` is 1,000 for a log in nanoseconds.
fn read_encoded(deserializer: &mut Deserializer, text: &str, unit: u64) -> Result<Histogram<u64>, String> {
    let packed = BASE64.decode(text.as_bytes()).map_err(|_| "a histogram is not base64")?;
    let read: Histogram<u64> = deserializer
        .deserialize(&mut &packed[..])
        .map_err(|error| format!("a histogram cannot be read: {error:?}"))?;
    let mut ours = histogram();
    for at in read.iter_recorded() {
        let micros = (read.median_equivalent(at.value_iterated_to()) + unit / 2) / unit;
        ours.saturating_record_n(micros, at.count_since_last_iteration());
    }
    Ok(ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hlog_file_round_trips() {
        let mut one = histogram();
        let values = (0..3_000).chain((1..2_000).map(|step| step * step * 75));
        values.for_each(|micros| one.record(micros).unwrap());
        let two = histogram();
        let bytes = hlog(&[(3, one.clone()), (4, two.clone())]).unwrap();
        let text = String::from_utf8(bytes.clone()).unwrap();
        assert!(text.contains("a second, in nanoseconds"), "{text}");
        // The maximum is 299.7 s, and the log gives it in milliseconds.
        assert!(text.contains("\n3.000,1.000,2997"), "{text}");
        assert_eq!(read_hlog(&bytes).unwrap(), [one, two]);
        assert!(read_hlog(b"nonsense\n").is_err());
        assert_eq!(read_hlog(b"0.000,1.000,1.000,a*\n").unwrap_err(), "a histogram is not base64");
    }

    #[test]
    fn a_log_of_an_earlier_version_is_in_microseconds() {
        let mut old = histogram();
        [5, 1_000, 123_456].into_iter().for_each(|micros| old.record(micros).unwrap());
        let (mut bytes, mut serializer) = (Vec::new(), V2DeflateSerializer::new());
        let mut builder = IntervalLogWriterBuilder::new();
        builder.add_comment("one histogram of response times a second, in microseconds");
        let mut writer = builder.begin_log_with(&mut bytes, &mut serializer).unwrap();
        writer.write_histogram(&old, Duration::ZERO, Duration::from_secs(1), None).unwrap();
        assert_eq!(read_hlog(&bytes).unwrap(), [old]);
    }

    #[test]
    fn hgrm_output_matches_the_plotter_format() {
        let mut values = histogram();
        for micros in [1000, 2000, 3000, 4000] {
            values.record(micros).unwrap();
        }
        let text = hgrm(&values);
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "       Value     Percentile TotalCount 1/(1-Percentile)");
        assert_eq!(lines[1], "");
        assert_eq!(lines[2], "       1.000 0.000000000000          1           1.00");
        let is_last =
            |line: &&str| line.starts_with("       4.00") && line.ends_with(" 1.000000000000          4");
        assert!(lines.iter().any(is_last), "{text}");
        assert!(text.contains("Total count    =            4]"));
        assert_eq!(lines.last().unwrap(), &"#[Buckets =           19, SubBuckets     =         2048]");
    }
}
