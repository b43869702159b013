// The admin page: requests once a second all that it shows, while it is visible. Values become text, never markup.
"use strict";

const EVERY_MS = 1000;
const KINDS = { healthy: "good", starting: "warn", suspect: "warn", draining: "warn", ejected: "bad", unhealthy: "bad", dead: "bad" };
/** The bound that /explain reports when the load factor is 0. */
const NO_BOUND = 2 ** 32 - 1;

const find = (id) => document.getElementById(id);
/** A quantile is 0 while there are no requests. */
const latency = (micros) => (micros > 0 ? kit.micros(micros) : "–");
const rate = kit.rates();
const lines = kit.lines(find("rates"), { label: "Requests per second by replica" });
/** Rows and bars by the replica's name, so that a button stays where it is while somebody clicks. */
const rows = new Map();
const bars = new Map();
/** A replica's colour, kept while it is there. */
const colours = new Map();
let asked_at = 0;
let is_paused = false;
/** Somebody else runs the replicas: they are added by their addresses, and cannot be killed. */
let is_static = false;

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

const remove = (name) => run(kit.ask("DELETE", "/rm", { n: 1, hostnames: [name] }), () => `${name} was removed.`);
const kill = (name) =>
  run(kit.ask("POST", `/kill?hostname=${encodeURIComponent(name)}`), () => `${name} was killed; it will be replaced under the same name.`);
const add = (names) =>
  run(kit.ask("POST", "/add", { n: 1, hostnames: names }), (answer) => `There are ${answer.message.N} replicas.`);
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
    kit.say(cells[1], is_failing ? "fails to start" : each.state);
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

/** Lists the reason of each replica that does not serve, and the settings that are not in effect. */
function show_problems(all, held_back) {
  const describe = ({ hostname, trouble, failed_starts }) => {
    if (is_static || failed_starts === 0) return `${hostname} ${trouble}.`;
    return `${hostname} failed to start ${failed_starts === 1 ? "once" : `${failed_starts} times`}: it ${trouble}.`;
  };
  const troubled = all.filter((each) => each.trouble && each.state !== "healthy" && each.state !== "suspect");
  const sentences = [...troubled.map(describe), ...held_back.map((each) => `Not in effect: ${each}.`)];
  if (!is_static && troubled.length > 0) sentences.push("The output of the replicas is in the balancer's log.");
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

function show_static() {
  kit.say("add-label", "Address HOST:PORT");
  kit.say("add-button", "Add this address");
  const field = find("add").elements.hostname;
  field.placeholder = "web3:8080";
  field.required = true;
}

function show(data) {
  if (data.static && !is_static) {
    is_static = true;
    show_static();
  }
  const at_ms = performance.now();
  const all = data.replicas.map((each) => ({ ...each, rate: rate(each.hostname, each.requests, at_ms) }));
  const healthy = all.filter((each) => each.state === "healthy").length;
  kit.say("what", `${data.ring}, keys from ${data.key}`);
  kit.say("rate", kit.number(rate("all", data.requests, at_ms)));
  kit.say("rate-more", `${kit.whole(data.requests)} since the start`);
  kit.say("p50", latency(data.p50_us));
  kit.say("p99", latency(data.p99_us));
  kit.say("p99-more", `${latency(data.p99_ever_us)} since the start`);
  kit.say("clients", kit.whole(data.clients));
  kit.say("clients-more", `${kit.whole(data.waiting)} waiting for a replica`);
  kit.say("failed", kit.whole(data.failed));
  kit.say("failed-more", `${kit.whole(data.retries)} retried`);
  kit.say("healthy", healthy);
  kit.say("healthy-more", `of ${all.length}`);
  show_problems(all, data.held_back);
  show_replicas(all);
  show_shares(all);
  lines.push(at_ms, Object.fromEntries(all.map((each) => [each.hostname, each.rate])));
  const of = (part) => all.map((each) => each[part]);
  show_algorithms(data.rings, data.ring, of("hostname"), of("ideal"));
}

async function refresh() {
  asked_at = performance.now();
  try {
    show(await kit.ask("GET", "/replicas"));
    if (!is_paused) show_state("live", "live");
  } catch (error) {
    show_state("lost", "no connection");
  }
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
    const data = await kit.ask("GET", `/explain?key=${encodeURIComponent(event.target.key.value)}`);
    const load = (each) => `${each.in_flight} ${each.bound === NO_BOUND ? "in flight" : `of ${each.bound}`}`;
    const order = data.candidates.map((each) => `${each.hostname} (${load(each)})`).join(", ");
    kit.say("explained", `${data.chosen ?? "No replica"}: ${data.why}. In order: ${order}`);
  } catch (error) {
    kit.say("explained", error.message);
  }
});
find("reload").addEventListener("click", reload);
find("pause").addEventListener("click", pause);
kit.keys.set("p", pause);
setInterval(() => {
  if (!is_paused && !document.hidden) refresh();
}, EVERY_MS);
document.addEventListener("visibilitychange", () => {
  if (!document.hidden && !is_paused && performance.now() - asked_at > EVERY_MS) refresh();
});
refresh();
