// The script of a node's page and of the log pages.
/* global kit */
import { follow_updates, show_rows } from "./rows.js";
import { is_confirmed } from "./view.js";

function open_log(/** @type {HTMLElement} */ log) {
  const source = new EventSource("/logging");
  source.onopen = () => log.replaceChildren();
  source.onmessage = (event) => {
    const is_at_end = window.innerHeight + window.scrollY >= document.body.scrollHeight - 40;
    log.append(`${event.data}\n`);
    if (is_at_end) window.scrollTo(0, document.body.scrollHeight);
  };
  return source;
}

/** Unlike `kit.live`, this keeps the stream open in a hidden tab, because a new stream would lose the reader's position. */
function follow_log(/** @type {HTMLElement} */ log) {
  let source = open_log(log);
  kit.poll(async () => {
    await kit.request("/icon.svg");
    if (source.readyState !== EventSource.CLOSED) return;
    source = open_log(log);
    throw new Error("The server has refused to send its log.");
  });
}

const log = document.getElementById("log");
if (log) follow_log(log);
else follow_updates((rows) => show_rows("jobs", rows.jobs));
document.addEventListener("submit", (event) => {
  if (!is_confirmed(/** @type {HTMLFormElement} */ (event.target))) event.preventDefault();
});
