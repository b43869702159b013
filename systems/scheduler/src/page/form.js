// The form with which users submit a program of their own.
import { find, request, show_problem } from "./view.js";

/** A word of a command line. As in a shell, it may contain quoted spaces. */
const WORD = /(?:"[^"]*"|'[^']*'|[^\s"'])+/g;

/** The interpreters for file extensions. `scheduler submit` has the same table. @type {Record<string, string>} */
const INTERPRETERS = { awk: "awk -f", bash: "bash", cjs: "node", js: "node", mjs: "node", pl: "perl", rb: "ruby", sh: "bash" };

const field = (/** @type {string} */ name) => /** @type {HTMLInputElement} */ (find("own").querySelector(`[name=${name}]`));

function words(/** @type {string} */ text) {
  if (text.replace(WORD, "").trim()) throw new Error("The arguments have an unclosed quote.");
  return (text.match(WORD) ?? []).map((word) => word.replace(/"([^"]*)"|'([^']*)'/g, "$1$2"));
}

async function submit() {
  /** @type {Record<string, unknown>} */
  const job = { program: field("program").value, args: words(field("args").value) };
  for (const name of ["memory_mb", "timeout_s", "retries"]) job[name] = Number(field(name).value);
  for (const name of ["interpreter", "name"]) if (field(name).value) job[name] = field(name).value;
  await request("/api/v1/jobs", { method: "POST", body: JSON.stringify(job), headers: { "Content-Type": "application/json" } });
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
  find("own").addEventListener("submit", (event) => {
    event.preventDefault();
    submit().then(on_submitted, show_problem);
  });
  const chooser = /** @type {HTMLInputElement} */ (find("file"));
  chooser.addEventListener("change", () => chooser.files?.[0] && load(chooser.files[0]));
}
