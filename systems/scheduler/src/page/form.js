// The form with which users submit a program of their own.
import { find, request, show_problem } from "./view.js";

/** A word of a command line. As in a shell, it may contain quoted spaces. */
const WORD = /(?:"[^"]*"|'[^']*'|[^\s"'])+/g;

/** The interpreters for file extensions. `scheduler submit` has the same table. @type {Record<string, string>} */
const INTERPRETERS = { awk: "awk -f", bash: "bash", cjs: "node", js: "node", mjs: "node", pl: "perl", rb: "ruby", sh: "bash" };

/** For this long after a submission, submitting the same job again counts as a double click. */
const REPEAT_MS = 2000;

/** The last submission. Its idempotency key is used again for the same job, so a repetition creates no second job. */
let last = { body: "", key: "", expires_at: 0 };

const field = (/** @type {string} */ name) => /** @type {HTMLInputElement} */ (find("own").querySelector(`[name=${name}]`));

function words(/** @type {string} */ text) {
  if (text.replace(WORD, "").trim()) throw new Error("The arguments have an unclosed quote.");
  return (text.match(WORD) ?? []).map((word) => word.replace(/"([^"]*)"|'([^']*)'/g, "$1$2"));
}

/** Returns a key of the form that `scheduler list` recognizes as generated. */
function new_key() {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return `client-${Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("")}`;
}

async function submit() {
  /** @type {Record<string, unknown>} */
  const job = { program: field("program").value, args: words(field("args").value) };
  for (const name of ["memory_mb", "timeout_s", "retries"]) if (field(name).value) job[name] = Number(field(name).value);
  for (const name of ["interpreter", "name"]) if (field(name).value) job[name] = field(name).value;
  const body = JSON.stringify(job);
  // A submission without a reply may have arrived, so its key does not expire.
  if (body !== last.body || performance.now() > last.expires_at) last = { body, key: new_key(), expires_at: Infinity };
  const sent = last;
  await request("/api/v1/jobs", { method: "POST", body, headers: { "Content-Type": "application/json", "Idempotency-Key": sent.key } });
  sent.expires_at = Math.min(sent.expires_at, performance.now() + REPEAT_MS);
  show_problem("");
}

/** Fills the form from a file in UTF-8 or UTF-16. */
async function load(/** @type {File} */ file) {
  const bytes = new Uint8Array(await file.arrayBuffer());
  const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[bytes.slice(0, 2).join()] ?? "utf-8";
  try {
    field("program").value = new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    field("program").value = "";
    return show_problem(`${file.name} is not text in UTF-8 or UTF-16: save it as UTF-8.`);
  }
  field("name").value = file.name;
  const extension = file.name.replace(/.*\./, "").toLowerCase();
  field("interpreter").value = field("program").value.startsWith("#!") ? "" : (INTERPRETERS[extension] ?? "");
}

export function start_form(/** @type {() => void} */ on_submitted) {
  // The second click of a double click is ignored however late it is handled.
  find("own").querySelector("button")?.addEventListener("click", (event) => event.detail > 1 && event.preventDefault());
  find("own").addEventListener("submit", (event) => {
    event.preventDefault();
    submit().then(on_submitted, show_problem);
  });
  const chooser = /** @type {HTMLInputElement} */ (find("file"));
  chooser.addEventListener("change", () => chooser.files?.[0] && load(chooser.files[0]));
}
