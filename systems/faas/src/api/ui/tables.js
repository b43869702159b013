// The columns of the tables of tasks, names, groups, functions and workers.
/* global kit */
import { duration, find, label_list, link_to, list_link, short_id, state_kind, state_name, time } from "./view.js";

/** @import { Counts, Group, Registration, TaskRow, Worker } from "./types.d.ts" */

/** Returns the most useful fact about a task's state. The ID in an error is shortened, so that more of the message fits into the row. */
function task_details(/** @type {TaskRow} */ { error = "", last_error, cause = "", elapsed_s, starts_at, worker }) {
  if (starts_at !== undefined) return last_error ? `retries at ${time(starts_at)}, after ${last_error}` : `starts at ${time(starts_at)}`;
  if (elapsed_s !== undefined) return `for ${duration(elapsed_s)}${worker ? ` on worker ${short_id(worker.worker_id)}` : ""}`;
  if (last_error) return `retries after ${last_error}`;
  return error === "the task was cancelled" ? "" : error.replace(cause, short_id(cause));
}

/** @type {KitColumn<TaskRow>[]} */
const TASKS = [
  { name: "Function", of: (row) => row.function || "unknown", href: (row) => link_to({ task: row.task_id }) },
  { name: "State", of: (row) => state_name(row.state), kind: (row) => state_kind(row.state) },
  { name: "Details", of: task_details, kind: () => "details" },
  { name: "Group", of: (row) => row.group ?? "" },
  { name: "Attempts", of: (row) => row.attempts, number: true },
  { name: "Accepted", of: (row) => row.accepted_at, show: time },
  { name: "Task", of: (row) => short_id(row.task_id), kind: () => "id" },
];

/**
 * Returns the columns of a table that counts tasks by state. Each count links to the list of those tasks.
 * @param {string} title
 * @param {"group" | "function"} filter
 * @returns {KitColumn<Group>[]}
 */
function count_columns(title, filter) {
  /** @type {(name: string, state: keyof Counts, listed?: string) => KitColumn<Group>} */
  const count = (name, state, listed = state.toUpperCase()) => ({
    name,
    of: (row) => row.counts[state],
    show: kit.whole,
    number: true,
    kind: (row) => (row.counts[state] ? state_kind(state) : "quiet"),
    href: (row) => list_link({ [filter]: row.name, state: listed }),
  });
  return [
    { name: title, of: (row) => row.name, href: (row) => list_link({ [filter]: row.name }) },
    { name: "Tasks", of: (row) => row.count, show: kit.whole, number: true },
    count("Failed", "failed", "ERROR"),
    count("Completed", "completed"),
    count("Running", "running"),
    count("Queued", "queued"),
    count("Cancelled", "cancelled"),
  ];
}

/** @type {(versions: Registration[], field: (version: Registration) => number | null | undefined) => number} */
const highest = (versions, field) => Math.max(...versions.map((version) => field(version) ?? -Infinity));

/**
 * Each row has all registrations with one name. A client registers a function again when its code or its settings change.
 * @type {KitColumn<Registration[]>[]}
 */
const FUNCTIONS = [
  { name: "Function", of: ([first]) => first.name, href: ([first]) => list_link({ function: first.name }) },
  { name: "Queue", of: (row) => label_list(row.flatMap((each) => each.queue ?? [])) },
  { name: "Environment variables", of: (row) => [...new Set(row.flatMap((each) => each.env ?? []))].join(", ") || "–" },
  { name: "Concurrency limit", of: (row) => highest(row, (each) => each.concurrency), show: kit.whole, number: true },
  { name: "Recent run time", of: (row) => highest(row, (each) => each.ran_us), show: kit.micros, number: true },
  { name: "Size", of: (row) => highest(row, (each) => each.bytes), show: kit.bytes, number: true },
  { name: "Registrations", of: (row) => row.length, show: kit.whole, number: true },
];

const failures = (/** @type {Worker} */ { failed, cancelled }) => failed - cancelled;

/** @type {KitColumn<Worker>[]} */
const WORKERS = [
  { name: "Worker", of: (row) => short_id(row.worker_id), kind: () => "id" },
  { name: "Labels", of: (row) => label_list(row.labels ?? []), kind: () => "wrapped" },
  { name: "Slots", of: (row) => row.slots, number: true },
  { name: "Tasks", of: (row) => row.tasks, number: true },
  { name: "Done", of: (row) => row.done, show: kit.whole, number: true },
  { name: "Failed", of: failures, show: kit.whole, number: true, kind: (row) => (failures(row) ? "bad" : "") },
  { name: "Cancelled", of: (row) => row.cancelled, show: kit.whole, number: true },
  { name: "Mode", of: (row) => row.mode },
  { name: "PID", of: (row) => row.pid, number: true },
  { name: "Python", of: (row) => row.python },
  { name: "dill", of: (row) => row.dill || "none" },
];

export const tasks = kit.table(find("list"), TASKS, (row) => row.task_id);
export const names = kit.table(find("names"), count_columns("Name", "function"), (row) => row.name);
export const groups = kit.table(find("groups"), count_columns("Group", "group"), (row) => row.name);
export const functions = kit.table(find("functions"), FUNCTIONS, ([first]) => first.name);
export const workers = kit.table(find("workers"), WORKERS, (row) => row.worker_id);
