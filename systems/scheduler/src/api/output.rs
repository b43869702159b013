//! Serves the output that a job's program has printed so far. A client follows the output by polling, and passes the
//! byte offset that it has reached.
//!
//! While a program runs, only the node that runs it has the output, and other nodes redirect to that node. Once the
//! program has ended, every node has the result. With `stream=stdout` or `stream=stderr` the response is the raw bytes,
//! which need not be text. With `whole=1`, a gap in a long stream is filled from the worker's memory, if the stream is still there.

use super::jobs::NO_SUCH_JOB;
use super::views::base64_unless_text;
use super::{Api, Endpoint};
use crate::job::output::{OutputPart, gap_line};
use crate::job::{Job, JobId, JobState};
use crate::node::{MemberStatus, Node};
use machine::{Context, Instant, NodeId};
use serde_json::json;
use web::{Request, Response};

const BYTES: &str = "application/octet-stream";

/// A JSON response takes at most this many bytes of each stream from the worker's memory. If it leaves some, it has `"more": true`.
const PAGE_BYTES: usize = 1 << 20;

impl Api {
    pub(super) fn output(&mut self, request: &Request<'_, Endpoint>, node: &Node, cx: &mut impl Context) {
        let job = JobId::parse_reference(&request.parameters.get("id"))
            .and_then(|id| node.store().job_or_planned(id));
        let Some(job) = job.as_deref() else {
            return match node.incomplete_reason(cx.now()) {
                Some(why) => self.server.refuse(request.id, 503, &why, cx),
                None => self.server.refuse(request.id, 404, NO_SUCH_JOB, cx),
            };
        };
        let query = request.query();
        let (Ok(stdout), Ok(stderr)) = (query.parse::<u64>("stdout"), query.parse::<u64>("stderr")) else {
            let why =
                "stdout and stderr must be byte offsets: the number of bytes of each that you already have";
            return self.server.refuse(request.id, 400, why, cx);
        };
        let positions = [stdout.unwrap_or(0), stderr.unwrap_or(0)];
        let Ok(attempt) = query.parse::<u32>("attempt") else {
            return self.server.refuse(request.id, 400, "attempt must be a number, starting at 1", cx);
        };
        let attempt = attempt.unwrap_or(job.attempt);
        let Some(mut parts) = parts(job, attempt, node, positions, cx.now()) else {
            return self.redirect_to_worker(request, job, node, cx);
        };
        let wants_whole = query.get("whole").is_some() && parts.iter().any(|part| part.left_out > 0);
        if wants_whole && attempt == job.attempt && has_other_live_worker(job, node, cx.now()) {
            return self.redirect_to_worker(request, job, node, cx);
        }
        let bytes_max = if query.get("stream").is_some() { usize::MAX } else { PAGE_BYTES };
        let has_more = wants_whole
            && node.worker().is_some_and(|worker| {
                fill_gaps(&mut parts, worker.whole_outputs.of((job.id, attempt)), positions, bytes_max)
            });
        let [stdout, stderr] = parts;
        match query.get("stream").as_deref() {
            Some("stdout") => {
                return self.server.respond(request.id, Response::new(200, BYTES, &stdout.bytes), cx);
            }
            Some("stderr") => {
                return self.server.respond(request.id, Response::new(200, BYTES, &stderr.bytes), cx);
            }
            Some(_) => return self.server.refuse(request.id, 400, "stream must be stdout or stderr", cx),
            None => {}
        }
        let has_ended = attempt < job.attempt || !job.state.is_with_worker();
        let [stdout, stderr] =
            [stdout, stderr].map(|part| if has_ended || wants_whole { part } else { without_cut_end(part) });
        let is_missing = (1..=job.attempt).contains(&attempt)
            && job.output_of(attempt).is_none()
            && !is_live(job, attempt, node, cx.now());
        let answer = json!({
            "id": job.id.to_string(),
            "state": job.state_name(),
            "attempt": job.attempt,
            "stdout": String::from_utf8_lossy(&stdout.bytes),
            "stdout_base64": base64_unless_text(&stdout.bytes),
            "stdout_next": stdout.next,
            "stdout_left_out": stdout.left_out,
            "stderr": String::from_utf8_lossy(&stderr.bytes),
            "stderr_base64": base64_unless_text(&stderr.bytes),
            "stderr_next": stderr.next,
            "stderr_left_out": stderr.left_out,
            "missing": is_missing,
            "more": has_more,
        });
        self.server.respond_json(request.id, 200, &answer, cx);
    }

    fn redirect_to_worker(
        &mut self,
        request: &Request<'_, Endpoint>,
        job: &Job,
        node: &Node,
        cx: &mut impl Context,
    ) {
        let worker = job.worker.and_then(|number| node.members.get(NodeId(number)));
        let Some(worker) = worker else {
            return self.server.refuse(request.id, 503, "this node does not know the job's worker", cx);
        };
        let query = request.head.query().map(|query| format!("?{query}")).unwrap_or_default();
        let scheme = if cx.is_tls(request.id.conn()) { "https" } else { "http" };
        let location = format!("{scheme}://{}{}{query}", worker.http, request.head.path());
        let why = format!("{} runs this job and has its output", worker.name);
        let body = json!({"error": why, "address": worker.http.to_string()}).to_string();
        let response = Response::json(307, body.as_bytes());
        self.server.respond(request.id, response.with(&[("Location", location.as_str())]), cx);
    }
}

/// Returns an attempt's stdout and stderr from these positions on, or `None` if another node has the output.
fn parts(job: &Job, attempt: u32, node: &Node, positions: [u64; 2], now: Instant) -> Option<[OutputPart; 2]> {
    if let Some(result) = job.output_of(attempt) {
        let stdout = part_of_result(&result.stdout_bytes(), result.stdout_left_out, positions[0]);
        return Some([stdout, part_of_result(&result.stderr_bytes(), result.stderr_left_out, positions[1])]);
    }
    let nothing = positions.map(|next| OutputPart { next, ..OutputPart::default() });
    if !is_live(job, attempt, node, now) {
        return Some(nothing);
    }
    let live = node.worker().and_then(|worker| worker.output_since((job.id, attempt), positions));
    // If the job is assigned to this node but its program has not started yet, return empty output instead of redirecting.
    live.or_else(|| (job.worker == Some(node.me.node.0)).then_some(nothing))
}

fn has_other_live_worker(job: &Job, node: &Node, now: Instant) -> bool {
    let is_worker = |id: NodeId| id != node.me.node && job.worker == Some(id.0);
    node.members(now).any(|status| is_worker(status.member.node) && status.state == "alive")
}

/// Replaces each part that has a gap with at most `bytes_max` bytes of its whole stream, if that is known. Returns whether more follow.
fn fill_gaps(
    parts: &mut [OutputPart; 2],
    streams: [Option<&[u8]>; 2],
    positions: [u64; 2],
    bytes_max: usize,
) -> bool {
    let mut has_more = false;
    for ((part, stream), position) in parts.iter_mut().zip(streams).zip(positions) {
        let rest = stream.and_then(|stream| stream.get(usize::try_from(position).ok()?..));
        if let Some(rest) = rest.filter(|_| part.left_out > 0) {
            let bytes = rest[..rest.len().min(bytes_max)].to_vec();
            has_more |= bytes.len() < rest.len();
            *part = OutputPart { next: position + bytes.len() as u64, bytes, left_out: 0 };
        }
    }
    has_more
}

/// Whether the attempt's output is still on a worker.
fn is_live(job: &Job, attempt: u32, node: &Node, now: Instant) -> bool {
    // A cancelled job's output is stored shortly after the cancellation, and until then only the job's worker has that output.
    let has_it = |member: MemberStatus<'_>| {
        member.state == "alive" && member.heartbeat.is_some_and(|it| it.attempts.contains(&(job.id, attempt)))
    };
    let is_cancelling = || job.state == JobState::Cancelled && node.members(now).any(has_it);
    attempt == job.attempt && (job.state.is_with_worker() || is_cancelling())
}

/// Returns a stored result's output from `position` on. `position` is an offset into everything that the program printed. If `left_out`
/// bytes of that output were omitted, `bytes` has a marker line in their place.
fn part_of_result(bytes: &[u8], left_out: u64, position: u64) -> OutputPart {
    let note = gap_line(left_out);
    let gap = bytes.windows(note.len()).position(|window| left_out > 0 && window == note.as_bytes());
    let note_bytes = if gap.is_some() { note.len() as u64 } else { 0 };
    let start = match gap.map(|at| at as u64) {
        Some(at) if position >= at + left_out => position - left_out + note_bytes,
        Some(at) => position.min(at),
        None => position,
    };
    let start = usize::try_from(start).unwrap_or(usize::MAX).min(bytes.len());
    let missed = gap.map_or(0, |at| (at as u64 + left_out).saturating_sub(position).min(left_out));
    OutputPart {
        bytes: bytes[start..].to_vec(),
        next: bytes.len() as u64 - note_bytes + left_out,
        left_out: missed,
    }
}

/// Holds back an incomplete UTF-8 character at the end, so that the next poll returns it whole.
fn without_cut_end(OutputPart { mut bytes, mut next, left_out }: OutputPart) -> OutputPart {
    if let Err(error) = core::str::from_utf8(&bytes)
        && error.error_len().is_none()
    {
        next -= (bytes.len() - error.valid_up_to()) as u64;
        bytes.truncate(error.valid_up_to());
    }
    OutputPart { bytes, next, left_out }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_result_continues_where_live_output_ended() {
        #[track_caller]
        fn check(text: &str, left_out: u64, position: u64, expected: &str, next: u64) {
            let part = part_of_result(text.as_bytes(), left_out, position);
            assert_eq!((&part.bytes[..], part.next), (expected.as_bytes(), next));
        }
        check("abcdef", 0, 0, "abcdef", 6);
        check("abcdef", 0, 4, "ef", 6);
        check("abcdef", 0, 99, "", 6);
        // The original output had three bytes, then seven that were omitted, then three more.
        let text = "abc\n[7 bytes left out]\nxyz";
        check(text, 7, 0, text, 13);
        check(text, 7, 2, "c\n[7 bytes left out]\nxyz", 13);
        check(text, 7, 5, "\n[7 bytes left out]\nxyz", 13);
        check(text, 7, 11, "yz", 13);
        check(text, 7, 13, "", 13);
        let missed = [0, 3, 5, 10, 13].map(|position| part_of_result(text.as_bytes(), 7, position).left_out);
        assert_eq!(missed, [7, 7, 5, 0, 0]);
    }

    #[test]
    fn incomplete_character_is_held_back() {
        let part = |bytes: &[u8]| OutputPart { bytes: bytes.to_vec(), next: 10, left_out: 0 };
        assert_eq!(without_cut_end(part("aü".as_bytes())), part("aü".as_bytes()));
        assert_eq!(without_cut_end(part(b"a\xc3")), OutputPart { next: 9, ..part(b"a") });
        assert_eq!(without_cut_end(part(b"a\xffb")), part(b"a\xffb"));
    }
}
