// The network as a picture: units, links, what a wave has reached, and messages on their way. It is told what to show and
// decides nothing.
"use strict";

const picture = (box, choose) => {
  const DOTS_MAX = 700;
  const DOT_MS = 520;
  const SPREAD_MS = 900;
  /** The most units with names beside them, and the most links that can be clicked. */
  const NAMES_MAX = 40;
  const CLICKED_MAX = 4000;
  const RADIUS_MIN = 2;
  /** The room of so many units is measured: each costs a look at all others. */
  const MEASURED_MAX = 100;
  const [MARGIN, SIDE] = [26, 44];
  /** Messages wait at this part of their link, so that those of both directions are seen. */
  const WAITING_AT = 0.32;
  const KINDS = { out: "--six", back: "--two", sets: "--four", late: "--bad" };
  const { element, say } = kit;

  const drawing = element("svg:svg", { role: "img", "aria-labelledby": "net-title" });
  const canvas = element("canvas");
  box.append(drawing, canvas);
  const pen = canvas.getContext("2d");
  const dots = [];
  let drawn = null;

  const link_name = (a, b) => `${Math.min(a, b)} ${Math.max(a, b)}`;

  /** The colour of a load: pale at 0, green at 1, red at 2. */
  function colour(height, alive) {
    if (!alive) return null;
    const part = Math.min(1, height / 2);
    const dark = getComputedStyle(document.documentElement).colorScheme === "dark";
    const hue = 205 - 205 * Math.min(1, part * 1.15);
    const light = dark ? 38 + 22 * part : 72 - 22 * part;
    return `hsl(${hue} ${40 + 45 * part}% ${light}%)`;
  }

  function lay_out(view, label) {
    const count = view.load.length;
    const gathered = layout.gather(count, view.links);
    const places = layout.places(gathered.count, gathered.links, label);
    const members = Array.from({ length: gathered.count }, () => []);
    gathered.of.forEach((cluster, unit) => members[cluster].push(unit));
    const [lines, circles, flights] = ["svg:g", "svg:g", "svg:g"].map((name) => element(name));
    drawn = { of: gathered.of, members, places, flights, alone: gathered.count === count, links: new Map(), units: [], names: [], made: view.links.length };
    // Many links would hide the units.
    lines.style.opacity = Math.max(0.06, Math.min(1, 900 / Math.max(1, gathered.links.length)));
    for (const [a, b] of gathered.links) {
      const line = element("svg:line", { class: "link" });
      lines.append(line);
      drawn.links.set(link_name(a, b), line);
      if (drawn.alone && gathered.links.length < CLICKED_MAX) {
        line.hit = element("svg:line", { class: "link hit", onclick: () => choose({ link: [a, b] }) });
        lines.append(line.hit);
      }
      [line.a, line.b] = [a, b];
    }
    places.forEach((_, cluster) => {
      const title = element("svg:title");
      const circle = element("svg:circle", { class: "unit", onclick: () => choose({ unit: members[cluster][0] }) }, title);
      circle.title = title;
      circles.append(circle);
      drawn.units.push(circle);
      if (gathered.count <= NAMES_MAX) drawn.names.push(element("svg:text", { class: "name" }));
    });
    circles.append(...drawn.names);
    drawing.replaceChildren(lines, flights, circles);
    place();
  }

  function place() {
    if (!drawn) return;
    const { width, height } = box.getBoundingClientRect();
    const scale = window.devicePixelRatio || 1;
    canvas.width = width * scale;
    canvas.height = height * scale;
    pen.setTransform(scale, 0, 0, scale, 0, 0);
    drawing.setAttribute("viewBox", `0 0 ${width} ${height}`);
    drawn.at = drawn.places.map(([x, y]) => [SIDE + x * (width - 2 * SIDE), MARGIN + y * (height - 2 * MARGIN - 12)]);
    drawn.radius = Math.max(RADIUS_MIN, Math.min(15, Math.sqrt((width * height) / drawn.places.length) / 5, room() * 0.45));
    // The rim would be all that is seen of small units.
    drawing.style.setProperty("--rim", Math.min(1.5, drawn.radius / 4));
    for (const line of drawn.links.values()) {
      for (const each of [line, line.hit]) {
        if (!each) continue;
        [["x1", line.a, 0], ["y1", line.a, 1], ["x2", line.b, 0], ["y2", line.b, 1]]
          .forEach(([name, end, axis]) => each.setAttribute(name, drawn.at[end][axis]));
      }
    }
    drawn.units.forEach((circle, cluster) => {
      const size = drawn.alone ? 1 : Math.sqrt(drawn.members[cluster].length / (drawn.of.length / drawn.members.length));
      circle.setAttribute("cx", drawn.at[cluster][0]);
      circle.setAttribute("cy", drawn.at[cluster][1]);
      circle.setAttribute("r", Math.max(RADIUS_MIN, drawn.radius * Math.min(1.8, Math.max(0.6, size))));
    });
    place_names();
    place_flights();
  }

  /** Nine units in ten are at least so far from any other. On a ring or among leaves that is far less than the area says. */
  function room() {
    const every = Math.ceil(drawn.at.length / MEASURED_MAX);
    const nearest = (one) => drawn.at.reduce((least, other) => (other === one ? least : Math.min(least, Math.hypot(one[0] - other[0], one[1] - other[1]))), Infinity);
    const all = drawn.at.filter((_, unit) => unit % every === 0).map(nearest);
    return all.sort((a, b) => a - b)[Math.floor(all.length / 10)];
  }

  /** Each name goes below, above or beside its unit, where it covers nothing; without its load if need be, or not at all. */
  function place_names() {
    const { width, height } = box.getBoundingClientRect();
    const gap = drawn.radius + 3;
    const taken = drawn.at.map(([x, y]) => [x - gap, y - gap, x + gap, y + gap]);
    const is_free = (one) => one[0] >= 2 && one[1] >= 2 && one[2] <= width - 2 && one[3] <= height - 2
      && taken.every((other) => one[2] <= other[0] || one[0] >= other[2] || one[3] <= other[1] || one[1] >= other[3]);
    const is_crossed = ([left, top, right, bottom]) => [...drawn.links.values()].some((line) => {
      const [[x1, y1], [x2, y2]] = [drawn.at[line.a], drawn.at[line.b]];
      if (Math.max(x1, x2) < left || Math.min(x1, x2) > right || Math.max(y1, y2) < top || Math.min(y1, y2) > bottom) return false;
      const sides = [left, right].flatMap((x) => [top, bottom].map((y) => (x2 - x1) * (y - y1) > (y2 - y1) * (x - x1)));
      return sides.includes(true) && sides.includes(false);
    });
    pen.font = getComputedStyle(drawn.names[0] || box).font;
    drawn.names.forEach((name, cluster) => {
      const [x, y] = drawn.at[cluster];
      const spots = (name.texts || []).flatMap((text) => {
        const wide = pen.measureText(text).width + 6;
        const corners = [x + 4, x - 4 - wide].flatMap((left) => [[left, y + gap], [left, y - gap - 16]]);
        return [[x - wide / 2, y + gap], [x - wide / 2, y - gap - 16], [x + gap, y - 8], [x - gap - wide, y - 8], ...corners]
          .map(([left, top]) => ({ text, box: [left, top, left + wide, top + 16] }));
      });
      const free = spots.filter((each) => is_free(each.box));
      const spot = free.find((each) => each.text === free[0].text && !is_crossed(each.box)) ?? free[0];
      name.style.display = spot ? "" : "none";
      if (!spot) return;
      taken.push(spot.box);
      say(name, spot.text);
      name.setAttribute("x", (spot.box[0] + spot.box[2]) / 2);
      name.setAttribute("y", spot.box[1] + 12);
    });
  }

  function place_flights() {
    for (const dot of drawn.flights.children) {
      const [from, to] = [drawn.at[dot.from], drawn.at[dot.to]];
      dot.setAttribute("cx", from[0] + (to[0] - from[0]) * WAITING_AT);
      dot.setAttribute("cy", from[1] + (to[1] - from[1]) * WAITING_AT);
    }
  }

  /** Sets classes only where they changed. */
  function mark(shape, ...names) {
    const marks = names.filter(Boolean).join(" ");
    if (shape.marks === marks) return;
    shape.marks = marks;
    shape.setAttribute("class", marks);
  }

  /** Shows a state of the network, and of a wave over it if `wave` is given (see `replay.js`). */
  function show(view, label, chosen, wave) {
    if (!drawn || drawn.of.length !== view.load.length || drawn.made !== view.links.length) lay_out(view, label);
    const root = view.alive.indexOf(1);
    const total = (of) => of.reduce((sum, each, unit) => sum + (view.alive[unit] ? each : 0), 0);
    // Colours compare a unit with the average, so that they show the balancing also in a busy network.
    const average = Math.max(1, total(view.load) / total(view.cpu));
    let is_renamed = false;
    drawn.units.forEach((circle, cluster) => {
      const members = drawn.members[cluster];
      const living = members.filter((unit) => view.alive[unit]);
      const tasks = living.reduce((sum, unit) => sum + view.load[unit], 0);
      const cpus = living.reduce((sum, unit) => sum + view.cpu[unit], 0);
      // Over a wave colours tell how far it is, and not loads.
      const fill = wave ? null : colour(cpus ? tasks / cpus / average : 0, living.length > 0);
      if (circle.fill_now !== fill) {
        circle.fill_now = fill;
        circle.style.fill = fill || "";
      }
      const of = members[0];
      const reached = wave && members.map((unit) => wave.units.get(unit)).find(Boolean);
      mark(circle, "unit", living.length ? "" : "dead", drawn.alone && of === root && !wave ? "root" : "",
        wave ? (reached ? (reached.is_done ? "done" : "reached") : "unreached") : "",
        chosen && chosen.unit !== undefined && drawn.of[chosen.unit] === cluster ? "chosen" : "");
      say(circle.title, drawn.alone
        ? `${view.names[of]}, port ${view.ports[of]}: ${view.load[of]} tasks, ${view.cpu[of]} CPUs`
        : `${members.length} units near ${view.names[of]}: ${tasks} tasks, ${cpus} CPUs`);
      const name = drawn.names[cluster];
      const text = `${view.names[of]} ${view.load[of]}/${view.cpu[of]}`;
      if (name && (!name.texts || name.texts[0] !== text)) {
        name.texts = [text, view.names[of]];
        is_renamed = true;
      }
    });
    if (is_renamed) place_names();
    if (drawn.alone) show_links(view, chosen, wave);
    const flying = wave && drawn.alone ? replay.flying(wave).slice(0, DOTS_MAX) : [];
    drawn.flights.replaceChildren(...flying.map(({ from, to, kind }) => {
      const dot = element("svg:circle", { class: "flight", r: 4 });
      dot.style.fill = `var(${KINDS[kind]})`;
      return Object.assign(dot, { from, to });
    }));
    place_flights();
  }

  function show_links(view, chosen, wave) {
    const tree = new Set(wave ? replay.tree(wave).map(([a, b]) => link_name(a, b)) : []);
    const last = wave && wave.last.from !== null ? link_name(wave.last.from, wave.last.to) : "";
    for (const [a, b, cut] of view.links) {
      const name = link_name(a, b);
      const is_chosen = chosen && chosen.link && link_name(...chosen.link) === name;
      mark(drawn.links.get(name), "link", tree.has(name) && "tree", last === name && "last", cut && "cut", is_chosen && "chosen");
    }
  }

  // ---- messages on their way

  function add_dot(from, to, name, at, size, ms = DOT_MS) {
    const [a, b] = [drawn.of[from], drawn.of[to]];
    if (a !== undefined && b !== undefined && a !== b && name) dots.push({ a, b, colour: name, at, size, ms });
  }

  /** Messages and moved tasks of one update. */
  function animate(update) {
    const sent = update.wrote || [];
    const start = performance.now();
    const every = Math.max(1, Math.ceil(sent.length / Math.max(1, DOTS_MAX - dots.length)));
    for (let index = 0; index < sent.length; index += every) {
      const [, from, to, kind] = sent[index];
      add_dot(from, to, KINDS[kind], start + (SPREAD_MS * index) / sent.length, 3);
    }
    for (const [from, to] of (update.moves || []).slice(0, 100)) add_dot(from, to, "--three", start, 5);
    if (dots.length) requestAnimationFrame(frame);
  }

  /** One message that a unit receives, as slowly as that. */
  function deliver({ from, to, kind }, ms) {
    dots.length = 0;
    if (from !== null) add_dot(from, to, KINDS[kind], performance.now(), 6, ms);
    requestAnimationFrame(frame);
  }

  /** A colour of the kit for the canvas, which takes neither variables nor light-dark(). */
  function resolved(name) {
    box.style.color = `var(${name})`;
    const { color } = getComputedStyle(box);
    box.style.color = "";
    return color;
  }

  let is_waiting = false;
  function frame(now) {
    const { width, height } = box.getBoundingClientRect();
    pen.clearRect(0, 0, width, height);
    const colours = new Map();
    for (let index = dots.length - 1; index >= 0; index -= 1) {
      const dot = dots[index];
      const part = (now - dot.at) / dot.ms;
      if (part >= 1 || !drawn.at[dot.a] || !drawn.at[dot.b]) {
        dots.splice(index, 1);
        continue;
      }
      if (part < 0) continue;
      const [from, to] = [drawn.at[dot.a], drawn.at[dot.b]];
      if (!colours.has(dot.colour)) colours.set(dot.colour, resolved(dot.colour));
      pen.fillStyle = colours.get(dot.colour);
      pen.beginPath();
      pen.arc(from[0] + (to[0] - from[0]) * part, from[1] + (to[1] - from[1]) * part, dot.size, 0, 7);
      pen.fill();
    }
    if (!dots.length || is_waiting) return;
    is_waiting = true;
    requestAnimationFrame((next) => {
      is_waiting = false;
      frame(next);
    });
  }

  new ResizeObserver(place).observe(box);
  return { show, animate, deliver, colour };
};
