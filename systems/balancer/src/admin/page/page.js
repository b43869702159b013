// The admin page's refresh loop, its table of replicas and its Balancing tab. Values become text, never markup.
import * as overview from "./overview.js";
import { find, latency, selection, show_tab } from "./view.js";

const EVERY_MS = 1000;
/** A report takes time on core 0 for each application, so the page refreshes less often if there are many. */
const MS_PER_APPLICATION = 5;
const HAS_APPLICATIONS = "applications" in document.body.dataset;
/** Further problems are only counted. */
const PROBLEMS_MAX = 100;
const KINDS = { healthy: "good", starting: "warn", suspect: "warn", draining: "warn", ejected: "bad", unhealthy: "bad", dead: "bad" };
/** The bound that /explain reports when the load factor is 0. */
const NO_BOUND = 2 ** 32 - 1;

const rate = kit.rates();
let lines;
/** Rows and bars by the replica's name, so that a button stays where it is while somebody clicks. */
const rows = new Map();
const bars = new Map();
/** A replica's colour, kept while it is there. */
const colours = new Map();
/** The name of the application that is shown. It is empty if the balancer has no applications. */
let shown = null;
/** The number of the latest refresh. The results of earlier ones are dropped. */
let refreshes = 0;
let timer;
let is_paused = false;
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

function show_state(name, text) {
  const place = document.querySelector("[data-kit=state]");
  place.dataset.state = name;
  kit.say(place, text);
}

// ---- buttons

async function run(promise, done) {
  try {
    const answer = await promise;
    kit.say("outcome", done(answer));
  } catch (error) {
    kit.say("outcome", error.message);
  }
  refresh();
}

const remove = (name) => run(kit.ask("DELETE", of_app("/rm"), { n: 1, hostnames: [name] }), () => `${name} was removed.`);
const kill = (name) =>
  run(kit.ask("POST", of_app(`/kill?hostname=${encodeURIComponent(name)}`)), () => `${name} was killed; it will be replaced under the same name.`);
const add = (names) =>
  run(kit.ask("POST", of_app("/add"), { n: 1, hostnames: names }), (answer) => `There are ${answer.message.N} replicas.`);
const reload = () =>
  run(kit.ask("POST", "/reload"), (answer) => answer.message.held_back.join("; ") || "The configuration was reloaded.");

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
  remove_missing(rows, all, ({ row }) => row.remove());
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
      const [most, least] = [Math.max(...shares), Math.min(...shares)];
      const figure = shares.length ? `${kit.share(least)} to ${kit.share(most)}` : "–";
      const stack = kit.element("div", { class: "stack", role: "img", "aria-label": `${ring}: ${figure}` }, ...parts);
      const name = ring === used ? `▸ ${ring}` : ring;
      const row = kit.element("div", { class: "row" }, kit.element("span", {}, name), stack);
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
  kit.say("algorithm", `Algorithm: ${data.ring}. Hash key: ${data.key}.`);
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

async function refresh() {
  clearTimeout(timer);
  const number = ++refreshes;
  const result = await load().catch((error) => ({ error, apps: [] }));
  if (number !== refreshes) return;
  timer = setTimeout(refresh_if_watched, Math.max(EVERY_MS, result.apps.length * MS_PER_APPLICATION));
  if (result.error instanceof TypeError) {
    show_state("lost", "no connection");
  } else if (result.error) {
    show_state("lost", "refused");
    show_problems([result.error.message]);
  } else {
    show_all(result);
    if (!is_paused) show_state("live", "live");
  }
}

function refresh_if_watched() {
  if (!is_paused && !document.hidden) refresh();
}

function pause() {
  is_paused = !is_paused;
  kit.say("pause", is_paused ? "Resume" : "Pause");
  find("pause").setAttribute("aria-pressed", String(is_paused));
  if (is_paused) show_state("paused", "paused");
  else refresh();
}

find("add").addEventListener("submit", (event) => {
  event.preventDefault();
  const name = event.target.hostname.value.trim();
  event.target.hostname.value = "";
  add(name ? [name] : []);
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
find("pause").addEventListener("click", pause);
kit.keys.set("p", pause);
find("change-version").addEventListener("submit", (event) => overview.change_version(event, shown).then(refresh));
document.addEventListener("visibilitychange", refresh_if_watched);
window.addEventListener("hashchange", () => {
  show_tab();
  refresh();
});
show_tab();
refresh();
