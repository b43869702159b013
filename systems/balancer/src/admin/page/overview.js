// The admin page's panels for applications, versions, status codes, output and certificates.
/* global kit */
import { date, fill_table, find, input, latency, link_to, paged_table, show_outcome } from "./view.js";

/** @typedef {import("./view.js").Cell} Cell */

/** @type {Record<string, string>} */
const STATUS_KINDS = { 2: "good", 4: "warn", 5: "bad" };
/** @type {Record<string, string>} */
const STATE_KINDS = { active: "good", valid: "good", previous: "quiet", unavailable: "quiet", failed: "bad", expired: "bad" };

const rate = kit.rates();
const fill_applications = paged_table("applications");
const fill_certificates = paged_table("certificates");

const sum = (/** @type {number[]} */ values) => values.reduce((total, value) => total + value, 0);

/** @type {(text: string, kind?: string) => Cell} */
const figure = (text, kind = "") => ({ text, kind: `number ${kind}` });

/** Sorts rows by the severity of the state in their second column. */
function problems_first(/** @type {Cell[][]} */ rows) {
  const severity = (/** @type {Cell[]} */ row) => ["warn", "bad"].indexOf(row[1].kind ?? "");
  return rows.sort((one, other) => severity(other) - severity(one));
}

/** @type {(state: Cell, is_impaired: boolean) => Cell} */
const with_problems = (state, is_impaired) =>
  is_impaired && state.kind === "good" ? { text: `${state.text}, with problems`, kind: "warn" } : state;

function state_of(/** @type {Application} */ app) {
  if (app.redirects_only) return { text: "redirects", kind: "good" };
  if (app.operation) return { text: `${app.operation} in progress`, kind: "warn" };
  if (app.maintenance) return { text: "maintenance", kind: "warn" };
  if (!app.has_replicas && app.replicas.some((worker) => worker.state !== "healthy")) return { text: "degraded", kind: "warn" };
  if (!app.has_replicas && !app.last_failure) return { text: app.runs_nothing ? "files" : "healthy", kind: "good" };
  if (app.scale === 0) return { text: "no replicas", kind: "warn" };
  if (app.healthy === 0) return { text: "down", kind: "bad" };
  if (app.healthy < app.scale) return { text: "degraded", kind: "warn" };
  if (app.last_failure) return { text: "last change failed", kind: "warn" };
  return { text: "healthy", kind: "good" };
}

/**
 * Returns the cell with the number of responses whose status begins with `digit`.
 * @param {Traffic} traffic
 * @param {string} digit
 */
function responses({ statuses }, digit) {
  const count = sum(Object.entries(statuses).map(([status, count]) => (status.startsWith(digit) ? count : 0)));
  return figure(kit.number(count), count > 0 ? STATUS_KINDS[digit] : "quiet");
}

/**
 * @param {Application[]} apps
 * @param {Application | undefined} selected
 * @param {Problem[]} problems
 */
export function show_applications(apps, selected, problems) {
  const impaired = new Set(problems.filter(({ kind }) => kind === "certificate" || kind === "file").map(({ app }) => app));
  const at_ms = performance.now();
  const rows = apps.map((app) => [
    { text: app.name, href: link_to("app", app.name), kind: app === selected ? "selected" : "" },
    with_problems(state_of(app), impaired.has(app.name)),
    { text: (app.hosts.length > 0 ? app.hosts : ["*"]).map((host) => host + app.path.replace(/\/$/, "")).join(", "), kind: "wrap" },
    { text: `v${app.version}${app.canary ? `, ${app.canary.percent} % on v${app.canary.version}` : ""}` },
    figure(`${app.healthy} of ${app.scale}`),
    figure(kit.number(rate(app.name, app.requests, at_ms))),
    ...["2", "3", "4", "5"].map((digit) => responses(app, digit)),
    figure(latency(app.p99_us)),
    figure(kit.whole(app.restarts)),
  ]);
  fill_applications(problems_first(rows));
}

export function show_statuses(/** @type {Traffic} */ { statuses }) {
  const total = sum(Object.values(statuses));
  const rows = Object.entries(statuses).map(([status, count]) => [
    { text: status, kind: STATUS_KINDS[status[0]] },
    figure(kit.whole(count)),
    figure(kit.share(count / total)),
  ]);
  fill_table("statuses", rows);
}

export function show_versions(/** @type {Application} */ app) {
  const rows = app.versions.map(({ version, state, runs, directory, created_at }) => {
    const replicas = app.replicas.filter((replica) => replica.version === version);
    const healthy = replicas.filter((replica) => replica.state === "healthy");
    return [
      { text: `v${version}` },
      { text: version === app.canary?.version ? `canary, ${app.canary.percent} %` : state, kind: STATE_KINDS[state] ?? "warn" },
      figure(replicas.length > 0 ? `${healthy.length} of ${replicas.length}` : "–"),
      figure(replicas.length > 0 ? kit.whole(sum(replicas.map((replica) => replica.requests))) : "–"),
      { text: date(created_at) },
      { text: app.redirects_only ? "–" : runs + (directory ? ` in ${directory}` : ""), kind: "wrap" },
    ];
  });
  fill_table("versions", rows);
  const is_idle = !app.operation && !app.runs_nothing;
  const possible = {
    deploy: is_idle && !app.canary,
    rollback: is_idle && !app.canary && app.previous,
    promote: is_idle && app.canary,
    abort: app.canary || app.operation === "deploy",
  };
  for (const [id, is_possible] of Object.entries(possible)) find(id).toggleAttribute("disabled", !is_possible);
  find("changed").hidden = !app.changed;
}

/**
 * Runs the operation of the button that submitted the form, after a confirmation.
 * @param {SubmitEvent} event
 * @param {string} app
 */
export async function change_version(event, app) {
  event.preventDefault();
  const { id, textContent } = event.submitter ?? find("deploy");
  const percent = id === "deploy" ? input("canary").value : "";
  if (!confirm(`${textContent} ${app}${percent && ` as a canary with ${percent} %`}?`)) return;
  const address = `/apps/${app}/${id}${percent && `?canary=${percent}`}`;
  const change = kit.ask("POST", address).then(({ message }) => message);
  await show_outcome("version-outcome", `${app}: ${id} in progress…`, change);
}

/**
 * Shows the lines, unless the reader has scrolled up in them.
 * @param {Application} app
 * @param {OutputLine[]} lines
 */
export function show_output(app, lines) {
  const output = find("output");
  if (output.scrollTop < -1) return;
  const text = lines.map((line) => `${new Date(line.time_ms).toLocaleTimeString()} v${line.version} ${line.replica}  ${line.text}`);
  const placeholder = app.static ? "The balancer does not run these replicas." : "There is no output yet.";
  kit.say(output, app.redacted ? "A read-only token cannot read the output." : text.join("\n") || placeholder);
}

export function show_certificates(/** @type {Certificate[]} */ certificates) {
  const rows = certificates.map(({ host, source, state, expires_at, next_attempt_at, error }) => [
    { text: host },
    state === "valid" && error ? { text: "renewal failed", kind: "warn" } : { text: state, kind: STATE_KINDS[state] ?? "warn" },
    { text: source },
    { text: date(expires_at) },
    { text: date(next_attempt_at) },
    { text: error ?? "", kind: "wrap" },
  ]);
  fill_certificates(problems_first(rows));
  find("certificates").hidden = rows.length === 0;
}
