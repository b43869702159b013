// The script of a job's page, which shows the job's state, output, attempts, history and settings.
/* global kit */
import { OutputFollower, STREAMS } from "./output.js";
import { button, duration, find, handle_buttons, job_name, keep_fresh, local_time, message_of, refresh, selection, show, state_label } from "./view.js";

/** @import { JobDetails, JobEvent } from "./types.d.ts" */

/** The number of characters that the page keeps of each stream. */
const OUTPUT_MAX = 1000000;

const id = location.pathname.split("/")[2];
const path = `/api/v1/jobs/${id}`;
const output = new OutputFollower(id, { stdout: find("stdout"), stderr: find("stderr") }, OUTPUT_MAX);

const anchor = (/** @type {string} */ label, /** @type {string} */ href) => kit.element("a", { href }, label);

/** @type {(key: number, ...cells: (Node | string)[]) => HTMLElement} */
const row = (key, ...cells) => kit.element("tr", { "data-id": key }, ...cells.map((cell) => kit.element("td", {}, cell)));

/** Shows the facts that have a value. @type {(id: string, facts: Record<string, Node | string | 0 | false | null>) => void} */
function show_facts(place, facts) {
  const fact = (/** @type {string} */ name, /** @type {Node | string} */ value) =>
    kit.element("div", { "data-id": name }, kit.element("dt", {}, name), kit.element("dd", {}, value));
  show(place, Object.entries(facts).flatMap(([name, value]) => (value ? [fact(name, value)] : [])));
}

function action(/** @type {JobDetails} */ job) {
  if (["accepted", "assigned", "running"].includes(job.state)) return button("Cancel", `${path}/cancel`);
  const may_retry = ["failed", "dead", "cancelled"].includes(job.state) && !(job.at_most_once && job.attempt);
  return may_retry ? button("Retry", `${path}/retry`) : "";
}

function file_links(/** @type {string[]} */ paths) {
  const href = (/** @type {string} */ file) => `${path}/files/${file.split("/").map(encodeURIComponent).join("/")}`;
  return kit.element("span", { class: "files" }, ...paths.map((file) => kit.element("a", { href: href(file), download: "" }, file)));
}

function show_summary(/** @type {JobDetails} */ job) {
  const title = job_name(job);
  document.title = `${title} · scheduler`;
  show("job-heading", [kit.element("h2", {}, `${title} `, state_label(job.state)), action(job)]);
  kit.say("reason", job.waits ?? job.why ?? (job.ended_at ? (job.history.at(-1)?.why ?? "") : ""));
  show_facts("facts", {
    ID: job.id,
    Accepted: local_time(job.accepted_at),
    "Running for": job.state === "running" && job.started_at && duration(Date.now() - job.started_at),
    "Ran for": job.took_ms !== null && duration(job.took_ms),
    Node: job.worker,
    Run: job.run && anchor("show its jobs", `/?run=${job.run}`),
    Array: job.array && anchor(`show its ${kit.whole(job.array.count)} jobs`, `/?array=${job.id}`),
    Files: job.files && file_links(job.files.paths),
  });
}

function show_settings(/** @type {JobDetails} */ job) {
  kit.say("program", job.program);
  show_facts("settings", {
    Interpreter: job.interpreter,
    Arguments: job.args.length && JSON.stringify(job.args),
    Directory: job.directory,
    User: job.user,
    CPUs: job.cpu && String(job.cpu),
    Memory: job.memory_mb && `${kit.whole(job.memory_mb)} MiB`,
    "Time limit": job.timeout_s && duration(job.timeout_s * 1000),
    Retries: job.retries && String(job.retries),
    Labels: Object.entries(job.labels).map((label) => label.join("=")).join(", "),
  });
}

/** Returns the row of the attempt that an event has assigned to a node. */
function attempt_row(/** @type {JobDetails} */ job, /** @type {JobEvent} */ { attempt, worker, at, why }) {
  const end = job.history.find((event) => event.attempt === attempt && !["assigned", "running"].includes(event.what));
  const outcome = kit.element("span", {}, state_label(end?.what ?? job.state), " ", end?.why ?? "");
  return row(attempt, anchor(`Attempt ${attempt}`, `?attempt=${attempt}`), local_time(at), worker ?? "", outcome, why);
}

function show_history(/** @type {JobDetails} */ job) {
  const attempts = job.history.filter((event) => event.what === "assigned");
  find("attempt-list").hidden = !attempts.length;
  show("attempts", attempts.map((event) => attempt_row(job, event)).reverse());
  show("history", job.history.map(({ index, at, what, attempt, why }) => row(index, local_time(at), what, String(attempt || ""), why)));
}

async function show_output(/** @type {JobDetails} */ job) {
  const attempt = Number(selection().attempt) || job.attempt;
  find("output").hidden = !attempt || Boolean(job.array);
  if (find("output").hidden) return;
  kit.say("output-heading", job.attempt > 1 ? `Output of attempt ${attempt} of ${job.attempt}` : "Output");
  for (const stream of STREAMS) find(`${stream}-link`).setAttribute("href", `${path}/output?attempt=${attempt}&stream=${stream}&whole=1`);
  const reply = await output.load(attempt);
  if (!reply) return;
  kit.say("output-problem", reply.missing ? "The output of this attempt was not kept." : "");
  for (const stream of STREAMS) {
    const gap = output.has_gap[stream] ? ", of which only a part is shown" : "";
    kit.say(`${stream}-size`, kit.bytes(output.offsets[stream]) + gap);
  }
}

function render(/** @type {JobDetails} */ job) {
  find("details").hidden = false;
  show_summary(job);
  show_settings(job);
  show_history(job);
  // The job's worker may be down while the other nodes respond, so the rest of the page does not wait for the output.
  show_output(job).catch((error) => kit.say("output-problem", message_of(error)));
}

handle_buttons(refresh);
keep_fresh(() => path, render, "job-heading");
