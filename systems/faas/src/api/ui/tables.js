// The columns of the tables of tasks, names, groups, functions and workers.
/* global kit */
import { duration, find, link_to, list_link, short_id, state_kind, state_name, time } from "./view.js";

/** @import { Counts, Group, Registration, TaskRow, Worker } from "./types.d.ts" */

/** Returns the most useful fact about a task's state. The ID in an error is shortened, so that more of the message fits into the row. */
function task_details(/** @type {TaskRow} */ { state, error = "", cause = "", elapsed_s, starts_at, worker }) {
  if (starts_at !== undefined) return `starts at ${time(starts_at)}`;
  if (elapsed_s !== undefined) return `for ${duration(elapsed_s)}${worker ? ` on worker ${short_id(worker.worker_id)}` : ""}`;
  return state === "cancelled" ? "" : error.replace(cause, short_id(cause));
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

/** @type {KitColumn<Registration>[]} */
const FUNCTIONS = [
  { name: "Function", of: (row) => row.name, href: (row) => list_link({ function: row.name }) },
  { name: "Queue", of: (row) => row.queue ?? "–" },
  { name: "Environment variables", of: (row) => row.env?.join(", ") || "–" },
  { name: "Concurrency limit", of: (row) => row.concurrency ?? Infinity, show: kit.whole, number: true },
  { name: "Recent run time", of: (row) => row.ran_us ?? -Infinity, show: kit.micros, number: true },
  { name: "Size", of: (row) => row.bytes, show: kit.bytes, number: true },
  { name: "ID", of: (row) => row.function_id, kind: () => "id wrapped" },
];

const failures = (/** @type {Worker} */ { failed, cancelled }) => failed - cancelled;

/** @type {KitColumn<Worker>[]} */
const WORKERS = [
  { name: "Worker", of: (row) => short_id(row.worker_id), kind: () => "id" },
  { name: "Labels", of: (row) => row.labels?.join(", ") || "–", kind: () => "wrapped" },
  { name: "Slots", of: (row) => row.slots, number: true },
  { name: "Tasks", of: (row) => row.tasks, number: true },
  { name: "Done", of: (row) => row.done, show: kit.whole, number: true },
  { name: "Failed", of: failures, show: kit.whole, number: true, kind: (row) => (failures(row) ? "bad" : "") },
  { name: "Cancelled", of: (row) => row.cancelled, show: kit.whole, number: true },
  { name: "Mode", of: (row) => row.mode },
  { name: "PID", of: (row) => row.pid, number: true },
  { name: "Python", of: (row) => row.python },
  { name: "dill", of: (row) => row.dill || "none" },
  { name: "Sandbox restrictions", of: (row) => row.jails.join(", ") || "none", kind: () => "wrapped" },
];

export const tasks = kit.table(find("list"), TASKS, (row) => row.task_id);
export const names = kit.table(find("names"), count_columns("Name", "function"), (row) => row.name);
export const groups = kit.table(find("groups"), count_columns("Group", "group"), (row) => row.name);
export const functions = kit.table(find("functions"), FUNCTIONS, (row) => row.function_id);
export const workers = kit.table(find("workers"), WORKERS, (row) => row.worker_id);
