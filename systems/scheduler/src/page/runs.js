// The list of runs, and the panel of the open run.
/* global kit */
import { draw_graph } from "./graph.js";
import { button, containing, find, keep_fresh, link, local_time, opening, page_links, query, selection, show, state_label } from "./view.js";

/** @import { Job, Run } from "./types.d.ts" */

const PAGE_SIZE = 5;

/** @type {(Run & { jobs: Job[] }) | undefined} */
let shown;

function summary(/** @type {Run} */ run) {
  const counts = Object.entries(run.states).map(([name, count]) => `${kit.whole(count)} ${name === "accepted" ? "waiting" : name}`);
  return kit.element("small", { class: "wide" }, `${local_time(run.started_ms)} · ${counts.join(", ")}`);
}

function render_list(/** @type {{ runs: Run[], next: string | null }} */ { runs, next }) {
  const rows = runs.map((run) => kit.element("li", { "data-id": run.id }, link(run.name, opening(run.id)), state_label(run.state), summary(run)));
  show("runs", rows);
  show("runs-pager", [runs.length ? "" : "There are no runs to show.", ...page_links("run_cursor", next)]);
}

function action(/** @type {Run} */ run) {
  if (run.state === "finished") return "";
  const path = `/api/v1/runs/${run.id}`;
  return run.state === "running" ? button("Cancel", `${path}/cancel`) : button("Retry", `${path}/retry`);
}

function draw() {
  show("graph", shown ? [draw_graph(shown.jobs, shown.id, find("graph").offsetWidth)] : []);
}

function render_run(/** @type {Run & { jobs: Job[] }} */ run) {
  const title = kit.element("h2", {}, `Run of ${run.name} `, state_label(run.state));
  show("run-heading", [title, summary(run), action(run), link("Close", opening(""))]);
  shown = run;
  draw();
}

export function start_runs() {
  let open = "";
  addEventListener("refresh", () => {
    const { run = "" } = selection();
    if (run === open) return;
    open = run;
    show("run-heading", []);
    shown = undefined;
    draw();
    find("run").hidden = !open;
    if (open) scrollTo(0, 0);
  });
  addEventListener("resize", () => shown && draw());
  const list_path = () => {
    const { run_name, run_state, run_cursor } = selection();
    return `/api/v1/runs${query({ limit: String(PAGE_SIZE), name: containing(run_name), state: run_state, cursor: run_cursor })}`;
  };
  keep_fresh(list_path, render_list, "runs-pager");
  keep_fresh(() => open && `/api/v1/runs/${encodeURIComponent(open)}`, render_run, "graph");
}
