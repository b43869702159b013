// The script of the client page. It starts the page's parts, and handles their links, filters and buttons.
import { start_form } from "./form.js";
import { start_jobs } from "./jobs.js";
import { start_runs } from "./runs.js";
import { start_schedules } from "./schedules.js";
import { start_status } from "./status.js";
import { find, find_all, is_confirmed, opening, query, refresh, request, selection, show_problem } from "./view.js";

const filters = /** @type {HTMLInputElement[]} */ (find_all("[data-filter]"));

function show_selection() {
  for (const field of filters) field.value = selection()[field.dataset.filter ?? ""] ?? "";
  refresh();
}

function navigate(/** @type {string} */ search) {
  history.pushState(null, "", search);
  show_selection();
}

/** Scrolls to the top of the table of jobs, unless it is visible. */
const reveal_jobs = () => find("scope").scrollIntoView({ block: "nearest" });

/**
 * Sends a button's request, and opens the run if the request has started one.
 * @param {HTMLButtonElement} button
 * @param {string} path
 */
async function press(button, path) {
  button.disabled = true;
  try {
    const { run } = await request(path, { method: "POST" });
    show_problem("");
    if (run) navigate(query({ ...selection(), ...opening(run) }));
    else refresh();
  } catch (error) {
    show_problem(error);
  }
  button.disabled = false;
}

document.addEventListener("click", (event) => {
  const target = /** @type {Element} */ (event.target);
  const link = target.closest("a[href^='?']");
  if (link && !event.ctrlKey && !event.metaKey && !event.shiftKey) {
    event.preventDefault();
    if (link.closest("#job-list, #graph")) reveal_jobs();
    navigate(link.getAttribute("href") ?? "");
  } else if (target instanceof HTMLButtonElement && !target.closest("#demo, #submit")) {
    event.preventDefault();
    if (!is_confirmed(target.form)) return;
    // The second click of a double click must not start a second run.
    if (event.detail < 2) press(target, target.dataset.post ?? target.form?.getAttribute("action") ?? "");
  }
});

for (const field of filters) {
  const { filter = "", resets = "" } = field.dataset;
  field.addEventListener(field.type === "search" ? "input" : "change", () => {
    history.replaceState(null, "", query({ ...selection(), [filter]: field.value, [resets]: "" }));
    refresh();
  });
}

addEventListener("popstate", show_selection);
start_jobs();
start_schedules();
start_runs();
start_status();
start_form(() => {
  navigate(query({ ...selection(), ...opening("") }));
  reveal_jobs();
});
show_selection();
