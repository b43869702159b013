// The admin page's refresh loop, its table of replicas and its Balancing tab. Values become text, never markup.
import * as overview from "./overview.js";
import { find, latency, selection, show_outcome, show_tab } from "./view.js";

const EVERY_MS = 1000;
/** A report takes time on core 0 for each application, so the page refreshes less often if there are many. */
const MS_PER_APPLICATION = 5;
const HAS_APPLICATIONS = "applications" in document.body.dataset;
/** Further problems are only counted. */
const PROBLEMS_MAX = 100;
const KINDS = { healthy: "good", starting: "warn", suspect: "warn", draining: "warn", ejected: "bad", unhealthy: "bad", dead: "bad" };
/** The bound that /explain reports when the load factor is 0. */
const NO_BOUND = 2 ** 32 - 1;
/** How long the buttons of the replicas stay disabled after a click, and after their rows have moved. */
const HOLD_MS = 1000;
/** The rule of `is_hostname` in control/replica_names.rs. */
const REPLICA_NAME = /^[a-z0-9][\w.-]{0,62}$/i;
/** A description of each algorithm of /replicas, and the options that select it. */
const ALGORITHMS = {
  rendezvous: ["Rendezvous hashing", "--ring rendezvous"],
  maglev: ["Maglev hashing", "--ring maglev"],
  p2c: ["The less busy of two random replicas", "--ring p2c"],
  "slots512, pair 0": ["Small hash ring, simple polynomials", "--ring slots512"],
  "slots512, pair 1": ["Small hash ring, polynomials with primes", "--ring slots512 --slots512-pair 1"],
  "slots512, pair 2": ["Small hash ring, SHA-256", "--ring slots512 --slots512-pair 2"],
};

const rate = kit.rates();
let lines;
/** Rows and bars by the replica's name, so that a button stays where it is while somebody clicks. */
const rows = new Map();
const bars = new Map();
/** A replica's colour, kept while it is there. */
const colours = new Map();
/** The name of the application that is shown. It is empty if the balancer has no applications. */
let shown = null;
let interval_ms = EVERY_MS;
let hold_timer;
/** Somebody else runs the replicas: they are added by their addresses, and cannot be killed. */
let is_static = false;

/** Adds an application to the address of a route. */
function of_app(address, name = shown) {
  return name ? `${address}${address.includes("?") ? "&" : "?"}app=${name}` : address;
}

function colour(name) {
  if (!colours.has(name)) {
    const used = new Set(colours.values());
    let index = 0;
    while (used.has(index)) index += 1;
    colours.set(name, index);
  }
  return kit.colour(colours.get(name));
}

// ---- buttons

/** Sends a change, and shows its outcome. `done` returns the text for a successful response. */
async function run(pending, request, done) {
  await show_outcome("outcome", pending, request.then(done));
  refresh();
}

/** Disables Kill and Remove for a moment, because a click that was aimed at one replica could hit the next one. */
function hold_buttons() {
  find("replica-table").disabled = true;
  clearTimeout(hold_timer);
  hold_timer = setTimeout(() => (find("replica-table").disabled = false), HOLD_MS);
}

function remove(name) {
  hold_buttons();
  run(`Removing ${name}…`, kit.ask("DELETE", of_app("/rm"), { n: 1, hostnames: [name] }), () => `${name} was removed.`);
}

function kill(name) {
  hold_buttons();
  const request = kit.ask("POST", of_app(`/kill?hostname=${encodeURIComponent(name)}`));
  run(`Killing ${name}…`, request, () => `${name} was killed; it will be replaced under the same name.`);
}

/** Checks the name first, because the errors of /add have a fixed text, which does not say what is allowed. */
async function request_addition(name) {
  if (rows.has(name)) throw new Error(`${name} is already a replica. Enter ${is_static ? "an address" : "a name"} that is not in the list.`);
  if (name && !is_static && !REPLICA_NAME.test(name)) {
    throw new Error("A name has up to 63 characters: A to Z, a to z, digits, hyphens, underscores and dots. It starts with a letter or a digit.");
  }
  return kit.ask("POST", of_app("/add"), { n: 1, hostnames: name ? [name] : [] });
}

function add(field) {
  const typed = field.value;
  run("Adding a replica…", request_addition(typed.trim()), ({ message }) => {
    if (field.value === typed) field.value = "";
    return message.N === 1 ? "There is 1 replica." : `There are ${message.N} replicas.`;
  });
}

const reload = () =>
  run("Reloading…", kit.ask("POST", "/reload"), (answer) => answer.message.held_back.join("; ") || "The configuration was reloaded.");

// ---- replicas

function create_row(name) {
  const cells = ["", "", "number", "number", "number", "", "number", "number", ""].map((kind) =>
    kit.element("td", { class: kind || null }),
  );
  const square = kit.element("i", {});
  square.style.cssText = `display:inline-block;width:10px;height:10px;border-radius:2px;margin-right:6px;background:${colour(name)}`;
  cells[0].append(square, name);
  if (!is_static) cells[8].append(kit.element("button", { type: "button", onclick: () => kill(name) }, "Kill"));
  cells[8].append(kit.element("button", { type: "button", onclick: () => remove(name) }, "Remove"));
  return { cells, row: kit.element("tr", {}, ...cells) };
}

function show_replicas(all) {
  const body = find("replicas");
  for (const each of all) {
    if (!rows.has(each.hostname)) {
      rows.set(each.hostname, create_row(each.hostname));
      body.append(rows.get(each.hostname).row);
    }
    const { cells } = rows.get(each.hostname);
    const is_failing = each.failed_starts > 0 && !is_static;
    kit.say(cells[1], is_failing ? "failed to start" : each.state);
    cells[1].className = is_failing ? "bad" : KINDS[each.state] || "";
    cells[1].title = each.trouble || "";
    kit.say(cells[2], `${each.since_s} s`);
    kit.say(cells[3], each.misses);
    kit.say(cells[4], each.id);
    kit.say(cells[5], each.at || "–");
    kit.say(cells[6], kit.whole(each.requests));
    kit.say(cells[7], kit.number(each.rate));
  }
  remove_missing(rows, all, ({ row }) => {
    row.remove();
    hold_buttons();
  });
}

function show_problems(sentences) {
  const list = find("problem-list");
  // Items are reused, so that text which has not changed stays selected.
  sentences.forEach((text, index) => kit.say(list.children[index] ?? list.appendChild(kit.element("li", {})), text));
  while (list.children.length > sentences.length) list.lastChild.remove();
  find("problems").hidden = sentences.length === 0;
}

function show_shares(all) {
  const most = Math.max(0.01, ...all.map((each) => Math.max(each.share, each.ideal)));
  const part = (value) => `${Math.min(100, (100 * value) / most)}%`;
  for (const each of all) {
    if (!bars.has(each.hostname)) {
      const made = {
        fill: kit.element("div", { class: "fill" }),
        even: kit.element("div", { class: "even" }),
        figure: kit.element("span", { class: "figure" }),
      };
      made.fill.style.background = colour(each.hostname);
      const track = kit.element("div", { class: "track" }, made.fill, made.even);
      made.row = kit.element("div", { class: "row" }, kit.element("span", {}, each.hostname), track, made.figure);
      bars.set(each.hostname, made);
      find("shares").append(made.row);
    }
    const made = bars.get(each.hostname);
    made.fill.style.width = part(each.share);
    made.even.style.left = part(each.ideal);
    kit.say(made.figure, `${kit.share(each.share)}, ideal ${kit.share(each.ideal)}`);
  }
  remove_missing(bars, all, ({ row }) => row.remove());
}

function remove_missing(map, all, end) {
  for (const [name, made] of map) {
    if (!all.some((each) => each.hostname === name)) {
      end(made);
      map.delete(name);
      colours.delete(name);
    }
  }
}

// ---- algorithms

function describe_shares(shares) {
  if (shares.length === 0) return "no replicas";
  const least = kit.share(Math.min(...shares));
  const most = kit.share(Math.max(...shares));
  return least === most ? `${most} each` : `smallest ${least}, largest ${most}`;
}

function show_algorithms(rings, used, names, ideals) {
  find("rings").replaceChildren(
    ...Object.entries(rings).map(([ring, computed]) => {
      // The algorithm in use has the shares that it has; the others those that they would have, had all joined in this order.
      const shares = ring === used ? ideals : computed;
      const parts = shares.map((share, index) => {
        const made = kit.element("i", { title: `${names[index]}: ${kit.share(share)}` });
        made.style.cssText = `width:${100 * share}%;background:${colour(names[index])}`;
        return made;
      });
      const [name, options] = ALGORITHMS[ring];
      const figure = describe_shares(shares);
      const stack = kit.element("div", { class: "stack", role: "img", "aria-label": `${name}: ${figure}` }, ...parts);
      const label = kit.element("span", {}, ring === used ? `${name} (in use)` : name, kit.element("code", {}, options));
      const row = kit.element("div", { class: "row" }, label, stack);
      row.append(kit.element("span", { class: "figure" }, figure));
      row.classList.toggle("used", ring === used);
      return row;
    }),
  );
  find("ring-key").replaceChildren(
    ...names.map((name) => {
      const square = kit.element("i", {});
      square.style.background = colour(name);
      return kit.element("span", {}, square, name);
    }),
  );
}

// ---- all

/** Clears everything that belongs to the application that was shown before. */
function switch_to(name, has_static_replicas) {
  shown = name;
  is_static = has_static_replicas;
  for (const map of [rows, bars, colours]) map.clear();
  for (const id of ["replicas", "shares", "rates", "output", "outcome", "version-outcome", "explained"]) find(id).replaceChildren();
  lines = kit.lines(find("rates"), { label: "Requests per second by replica" });
  kit.say("selected", name);
  find("distribution").href = of_app("/distribution");
  kit.say("add-label", is_static ? "Address HOST:PORT" : "Name");
  kit.say("add-button", is_static ? "Add this address" : "Add a replica");
  const field = find("add").elements.hostname;
  field.placeholder = is_static ? "web3:8080" : "generated if empty";
  field.required = is_static;
}

/** Shows the result of /replicas. Its totals cover all applications, so those of `app` take precedence. */
function show(data, app) {
  const name = app?.name ?? "";
  if (name !== shown || data.static !== is_static) switch_to(name, data.static);
  const traffic = app ?? data;
  const at_ms = performance.now();
  const all = data.replicas.map((each) => ({ ...each, rate: rate(`${name}/${each.hostname}`, each.requests, at_ms) }));
  const healthy = all.filter((each) => each.state === "healthy").length;
  kit.say("algorithm", `Algorithm: ${ALGORITHMS[data.ring][0]}. The key of a request is ${data.key}.`);
  kit.say("rate", kit.number(rate(name, traffic.requests, at_ms)));
  kit.say("rate-more", `${kit.whole(traffic.requests)} since startup`);
  kit.say("p50", latency(traffic.p50_us));
  kit.say("p99", latency(traffic.p99_us));
  kit.say("p99-more", app ? "over the last few seconds" : `${latency(data.p99_ever_us)} since startup`);
  kit.say("clients", kit.whole(data.clients));
  kit.say("clients-more", `${kit.whole(data.waiting)} waiting for a replica`);
  kit.say("failed", kit.whole(data.failed));
  kit.say("failed-more", `${kit.whole(data.retries)} retried`);
  kit.say("healthy", healthy);
  kit.say("healthy-more", `of ${all.length}`);
  kit.say("restarts", kit.whole(traffic.restarts));
  overview.show_statuses(traffic);
  show_replicas(all);
  show_shares(all);
  lines.push(at_ms, Object.fromEntries(all.map((each) => [each.hostname, each.rate])));
  const of = (part) => all.map((each) => each[part]);
  show_algorithms(data.rings, data.ring, of("hostname"), of("ideal"));
}

async function load() {
  const [{ apps }, { certificates }, { problems }] = await Promise.all([
    HAS_APPLICATIONS ? kit.ask("GET", "/apps") : { apps: [] },
    kit.ask("GET", "/certificates"),
    kit.ask("GET", "/problems"),
  ]);
  const wanted = selection().get("app");
  const app = apps.find((each) => each.name === wanted) ?? apps[0];
  const [data, output] = await Promise.all([
    kit.ask("GET", of_app("/replicas", app?.name ?? "")),
    app && !app.redacted ? kit.ask("GET", `/apps/${app.name}/logs`) : { lines: [] },
  ]);
  return { apps, app, data, output, certificates, problems };
}

function show_all({ apps, app, data, output, certificates, problems }) {
  show(data, app);
  overview.show_certificates(certificates);
  if (app) {
    overview.show_applications(apps, app, problems);
    overview.show_versions(app);
    overview.show_output(app, output.lines);
  }
  show_problems([
    ...(!app && data.maintenance ? ["Maintenance mode is on."] : []),
    ...problems.slice(0, PROBLEMS_MAX).map((each) => (each.app ? `${each.app}: ${each.text}` : each.text)),
    ...(problems.length > PROBLEMS_MAX ? [`balancer status lists ${problems.length - PROBLEMS_MAX} more.`] : []),
  ]);
}

async function update(is_newest) {
  const result = await load();
  if (!is_newest()) return;
  interval_ms = Math.max(EVERY_MS, result.apps.length * MS_PER_APPLICATION);
  show_all(result);
}

const refresh = kit.poll(update, () => interval_ms);

function ignore_second_click(event) {
  if (event.detail < 2 || !event.target.closest("button")) return;
  event.preventDefault();
  event.stopPropagation();
}

find("replica-panel").addEventListener("click", ignore_second_click, { capture: true });
find("add").addEventListener("submit", (event) => {
  event.preventDefault();
  add(event.target.hostname);
});
find("explain").addEventListener("submit", async (event) => {
  event.preventDefault();
  try {
    const data = await kit.ask("GET", of_app(`/explain?key=${encodeURIComponent(event.target.key.value)}`));
    const load = (each) => `${each.in_flight} ${each.bound === NO_BOUND ? "in flight" : `of ${each.bound}`}`;
    const order = data.candidates.map((each) => `${each.hostname} (${load(each)})`).join(", ");
    kit.say("explained", `${data.chosen ?? "No replica"}: ${data.why}. Candidates in order: ${order}`);
  } catch (error) {
    kit.say("explained", error.message);
  }
});
find("reload").addEventListener("click", reload);
find("change-version").addEventListener("submit", (event) => overview.change_version(event, shown).then(refresh));
window.addEventListener("hashchange", () => {
  show_tab();
  refresh();
});
show_tab();
