// The faas page: the filters, and the refresh of the counts and tables while the page is visible.
/* global kit */
import { show_details } from "./details.js";
import * as tables from "./tables.js";
import { find, link_to, selection, short_id, show_message, workers_by_task } from "./view.js";

/** @import { Group, Registration, Summary, TaskRow, Worker } from "./types.d.ts" */

const FILTERS = ["state", "function", "group"];
/** The list starts with the first number of tasks, and "Show more" doubles it up to the second. */
const LISTED_FIRST = 100;
const LISTED_MAX = 3200;

let listed = LISTED_FIRST;
/** @type {string[]} */
let listed_ids = [];

const rate = kit.rates();
const plot = kit.lines(find("plot"), {
  label: "tasks accepted, completed and failed per second",
  colours: { completed: "var(--good)", failed: "var(--bad)" },
});

/** @type {(count: number, noun: string) => string} */
const counted = (count, noun) => `${kit.whole(count)} ${noun}${count === 1 ? "" : "s"}`;

const field = (/** @type {string} */ id) => /** @type {HTMLSelectElement} */ (find(id));

/**
 * Sets the choices of a filter. They are replaced only if they have changed, because that closes an open menu.
 * @param {string} filter
 * @param {string[]} names
 */
function offer(filter, names) {
  const chosen = selection().get(filter) ?? "";
  const values = [...new Set(["", chosen, ...names])].sort();
  const menu = field(filter);
  if (values.length !== menu.length || values.some((value, index) => value !== menu.options[index].value)) {
    menu.replaceChildren(...values.map((value) => new Option(value || "all", value)));
    menu.value = chosen;
  }
}

function tasks_address() {
  const filters = [...selection()].filter(([name]) => FILTERS.includes(name));
  return `/tasks?limit=${listed}${filters.map(([name, value]) => `&${name}=${encodeURIComponent(value)}`).join("")}`;
}

/** @typedef {Promise<{workers: Worker[], missing?: string[]}>} WorkerList */

async function refresh_tasks(/** @type {WorkerList} */ worker_list) {
  const address = tasks_address();
  /** @type {{count: number, tasks: TaskRow[]}} */
  const { count, tasks } = await kit.ask("GET", address);
  const workers = workers_by_task((await worker_list).workers);
  if (address !== tasks_address()) return;
  tables.tasks.tell(tasks.map((task) => ({ ...task, worker: workers.get(task.task_id) })));
  listed_ids = tasks.map((task) => task.task_id);
  const has_more = count > tasks.length;
  kit.say("tasks-count", `${has_more ? `The newest ${kit.whole(tasks.length)} of ` : ""}${counted(count, "task")}`);
  find("more").hidden = !has_more || listed >= LISTED_MAX;
}

async function refresh_summary() {
  /** @type {Summary} */
  const summary = await kit.ask("GET", "/");
  const { queued, running, completed, cancelled } = summary.tasks;
  const failed = summary.tasks.failed - cancelled;
  for (const [id, count] of Object.entries({ queued, running, completed, failed })) kit.say(id, kit.whole(count));
  find("failures").classList.toggle("bad", failed > 0);
  const workers = `${counted(summary.workers, "worker")} with ${counted(summary.slots, "slot")}`;
  kit.say("what", `${workers}, version ${summary.version}`);
  kit.say("held", `Unfinished tasks use ${kit.bytes(summary.task_bytes)}, and results use ${kit.bytes(summary.result_bytes)}.`);
}

async function refresh_functions() {
  /** @type {{functions: Registration[]}} */
  const { functions } = await kit.ask("GET", "/functions");
  functions.sort((one, other) => one.name.localeCompare(other.name));
  tables.functions.tell([...Map.groupBy(functions, (each) => each.name).values()]);
  offer("function", functions.map((each) => each.name));
}

async function refresh_names() {
  /** @type {{names: Group[]}} */
  const { names } = await kit.ask("GET", "/names");
  tables.names.tell(names.sort((one, other) => other.counts.failed - one.counts.failed));
  find("names-panel").hidden = names.length === 0;
}

async function refresh_groups() {
  /** @type {{groups: Group[]}} */
  const { groups } = await kit.ask("GET", "/groups");
  tables.groups.tell(groups);
  find("groups-panel").hidden = groups.length === 0;
  offer("group", groups.map((each) => each.name));
}

function describe_sandbox(/** @type {Worker} */ { jails, remarks }) {
  if (jails.length === 0) return `Sandbox restrictions that are unavailable: ${remarks || "all"}.`;
  return `Sandbox restrictions: ${jails.join(", ")}.${remarks ? ` Limitations: ${remarks}.` : ""}`;
}

/** Returns the reasons why local workers are not running. */
async function refresh_workers(/** @type {WorkerList} */ worker_list) {
  const { workers, missing = [] } = await worker_list;
  tables.workers.tell(workers.sort((one, other) => one.worker_id.localeCompare(other.worker_id)));
  const sandboxes = [...Map.groupBy(workers, describe_sandbox)].map(([text, same]) =>
    same.length === workers.length ? text : `${same.map((worker) => short_id(worker.worker_id)).join(", ")}: ${text}`,
  );
  kit.say("jails", sandboxes.join("\n") || "No worker is connected.");
  return missing.join("\n");
}

const refresh = kit.poll(async () => {
  /** @type {WorkerList} */
  const worker_list = kit.ask("GET", "/workers");
  const others = [refresh_tasks(worker_list), refresh_summary(), refresh_functions(), refresh_names(), refresh_groups()];
  const [missing] = await Promise.all([refresh_workers(worker_list), ...others]);
  show_message("trouble", missing);
});

function show_selection() {
  for (const filter of FILTERS) field(filter).value = selection().get(filter) ?? "";
  find("clear").hidden = !FILTERS.some((filter) => selection().has(filter));
  show_details();
}

/** @param {{at_ms: number, cores: Record<string, number>[]}} event */
function on_metrics({ at_ms, cores }) {
  const per_second = (/** @type {string} */ name) => rate(name, cores.reduce((sum, core) => sum + (core[name] || 0), 0), at_ms);
  const ended = (/** @type {string} */ how) => per_second(`faas_tasks_ended_total{how="${how}"}`);
  const accepted = per_second("faas_tasks_accepted_total");
  plot.push(at_ms, { accepted, completed: ended("completed"), failed: ended("failed") + ended("dead") });
}

for (const filter of FILTERS) {
  field(filter).addEventListener("change", () => (location.hash = link_to({ [filter]: field(filter).value })));
}
find("lookup").addEventListener("submit", (event) => {
  event.preventDefault();
  // The list shows only the start of each ID, so a unique prefix is enough for a listed task.
  const typed = field("lookup-id").value.trim();
  const matches = listed_ids.filter((id) => id.startsWith(typed));
  location.hash = link_to({ task: matches.length === 1 ? matches[0] : typed });
});
find("list").addEventListener("click", ({ target }) => {
  if (target instanceof HTMLTableCellElement) target.parentElement?.querySelector("a")?.click();
});
find("more").addEventListener("click", () => {
  listed = Math.min(2 * listed, LISTED_MAX);
  refresh();
});
window.addEventListener("hashchange", () => {
  show_selection();
  // Links in the tables further down change the task list, which may be out of view.
  if (!selection().has("task")) window.scrollTo(0, 0);
  refresh();
});
show_selection();
kit.live("/live", on_metrics);
