// The client page's table of jobs, with the live output of running programs. The server pushes the newest jobs to all
// open pages. A filtered list is polled instead.
import { follow_updates, show_rows } from "./rows.js";
import { containing, find_all, keep_fresh, link, opening, page_links, query, request, selection, show } from "./view.js";

/** @import { JobRows } from "./types.d.ts" */

/** The maximum number of jobs whose output is followed, and the number of characters that are kept for each. */
const FOLLOWED_MAX = 10;
const OUTPUT_MAX = 20000;

const NO_OUTPUT = { text: "", stdout: 0, stderr: 0, attempt: 0 };

/** @type {Map<string, typeof NO_OUTPUT>} */
const outputs = new Map();

/** @type {JobRows | undefined} */
let newest;

function filtered_path() {
  const { name, state, cursor, run, array } = selection();
  const filters = query({ name: containing(name), state, cursor, array, run: array ? "" : run });
  return filters === "?" ? "" : `/jobs${filters}`;
}

function show_jobs(/** @type {JobRows} */ { jobs, next }) {
  show_rows("jobs", jobs);
  show_outputs();
  const empty = filtered_path() ? "No job matches." : "There are no jobs. Start one with: scheduler submit FILE";
  show("jobs-pager", [jobs ? "" : empty, ...page_links("cursor", next)]);
}

function show_newest() {
  if (newest && !filtered_path()) show_jobs(newest);
}

const job_of = (/** @type {HTMLElement} */ place) => place.closest("tr")?.dataset.id ?? "";

function show_outputs() {
  for (const place of find_all("#jobs .live")) {
    const { text } = outputs.get(job_of(place)) ?? NO_OUTPUT;
    if (place.textContent === text) continue;
    place.textContent = text;
    place.scrollTop = place.scrollHeight;
  }
}

async function load_output(/** @type {string} */ id) {
  const known = outputs.get(id) ?? NO_OUTPUT;
  const reply = await request(`/api/v1/jobs/${id}/output?stdout=${known.stdout}&stderr=${known.stderr}`);
  if (known.attempt && known.attempt !== reply.attempt) {
    outputs.delete(id);
    return;
  }
  const text = (known.text + reply.stdout + reply.stderr).slice(-OUTPUT_MAX);
  outputs.set(id, { text, stdout: reply.stdout_next, stderr: reply.stderr_next, attempt: reply.attempt });
}

async function follow_outputs() {
  if (!document.hidden) {
    const ids = find_all("#jobs .live").slice(0, FOLLOWED_MAX).map(job_of);
    for (const id of outputs.keys()) if (!ids.includes(id)) outputs.delete(id);
    // A failed request is repeated in the next round.
    await Promise.allSettled(ids.map(load_output));
    show_outputs();
  }
  setTimeout(follow_outputs, 1000);
}

export function start_jobs() {
  if (filtered_path()) show_rows("jobs", "");
  follow_updates((rows) => {
    newest = rows;
    show_newest();
  });
  addEventListener("refresh", () => {
    const { run, array } = selection();
    show("scope", array || run ? [`Only this ${array ? "array" : "run"}. `, link("Show all", opening(""))] : []);
    show_newest();
  });
  keep_fresh(filtered_path, show_jobs, "jobs-pager");
  follow_outputs();
}
