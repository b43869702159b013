// The client page's table of jobs, with the live output of running programs. The server pushes the newest jobs to all
// open pages. A filtered list is polled instead.
/* global kit */
import { OutputFollower } from "./output.js";
import { follow_updates, show_rows } from "./rows.js";
import { containing, find_all, keep_fresh, link, opening, page_links, query, selection, show } from "./view.js";

/** @import { JobRows } from "./types.d.ts" */

/** The maximum number of jobs whose output is followed, and the number of characters that are kept for each. */
const FOLLOWED_MAX = 10;
const OUTPUT_MAX = 20000;

/** @type {WeakMap<HTMLElement, OutputFollower>} */
const followers = new WeakMap();

/** @type {JobRows | undefined} */
let newest;

function filtered_path() {
  const { name, state, cursor, run, array } = selection();
  const filters = query({ name: containing(name), state, cursor, array, run: array ? "" : run });
  return filters === "?" ? "" : `/jobs${filters}`;
}

function show_jobs(/** @type {JobRows} */ { jobs, next }) {
  show_rows("jobs", jobs);
  const empty = filtered_path() ? "No job matches." : "There are no jobs. Start one with: scheduler submit FILE";
  show("jobs-pager", [jobs ? "" : empty, ...page_links("cursor", next)]);
}

function show_newest() {
  if (newest && !filtered_path()) show_jobs(newest);
}

async function follow_outputs() {
  for (const place of find_all("#jobs .live").slice(0, FOLLOWED_MAX)) {
    const id = place.closest("tr")?.dataset.id ?? "";
    const follower = followers.get(place) ?? new OutputFollower(id, { stdout: place, stderr: place }, OUTPUT_MAX);
    followers.set(place, follower);
    // The element's `data-id` is the number of the attempt.
    // A failed request is repeated in the next round. It does not make the page old, because only one worker may be down.
    follower.load(Number(place.dataset.id)).catch(() => {});
  }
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
  kit.poll(follow_outputs, () => 1000);
}
