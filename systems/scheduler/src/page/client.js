// The script of the client page. It starts the page's parts, and handles their links, filters and buttons.
import { start_form } from "./form.js";
import { start_jobs } from "./jobs.js";
import { start_runs } from "./runs.js";
import { start_schedules } from "./schedules.js";
import { start_status } from "./status.js";
import { find, find_all, handle_buttons, opening, query, refresh, selection } from "./view.js";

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

handle_buttons(({ run }) => (run ? navigate(query({ ...selection(), ...opening(run) })) : refresh()));

document.addEventListener("click", (event) => {
  const link = /** @type {Element} */ (event.target).closest("a[href^='?']");
  if (link && !event.ctrlKey && !event.metaKey && !event.shiftKey) {
    event.preventDefault();
    if (link.closest("#job-list, #graph")) reveal_jobs();
    navigate(link.getAttribute("href") ?? "");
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
