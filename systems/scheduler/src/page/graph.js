// Draws the dependency graph of a run as SVG.
//
// Each job is placed one layer after its last prerequisite. An edge that spans several layers gets a narrow lane in each
// layer between its ends, so that it never passes behind a box. The edges that leave one job share their lanes.
/* global kit */
import { opening, query, selection } from "./view.js";

/** @import { Job } from "./types.d.ts" */

/**
 * A job's box or an edge's lane. `across` is the distance of its centre from the middle of its layer.
 * @typedef {{ job?: Job, layer: number, across: number, edges: { from: Slot, is_any: boolean }[] }} Slot
 */

/** A larger graph would be unreadable, and its lanes can grow with the square of its size. */
const JOBS_MAX = 200;
const NAME_MAX = 16;

/** Sizes in pixels. */
const BOX_WIDTH = 136;
const BOX_HEIGHT = 44;
const LAYER_GAP = 44;
const SLOT_GAP = 14;

/** Assigns jobs to layers. Every job must come after its prerequisites. */
function to_layers(/** @type {Job[]} */ jobs) {
  /** @type {Slot[][]} */
  const layers = [];
  /** Each job's box, followed by its lanes. @type {Map<string, Slot[]>} */
  const trails = new Map();
  /** @type {(layer: number, edges: Slot["edges"], job?: Job) => Slot} */
  const add = (layer, edges, job) => {
    const slot = { job, layer, across: 0, edges };
    (layers[layer] ??= []).push(slot);
    return slot;
  };
  for (const job of jobs) {
    const sources = [...job.after, ...job.after_any].map((id) => trails.get(id)).filter((trail) => trail !== undefined);
    const layer = Math.max(0, ...sources.map(([box]) => box.layer + 1));
    const edges = sources.map((trail) => {
      const [box] = trail;
      while (box.layer + trail.length < layer) {
        trail.push(add(box.layer + trail.length, [{ from: trail[trail.length - 1], is_any: false }]));
      }
      return { from: trail[layer - 1 - box.layer], is_any: job.after_any.some((id) => id === box.job?.id) };
    });
    trails.set(job.id, [add(layer, edges, job)]);
  }
  return layers;
}

/**
 * Sorts a layer by the mean position of each slot's sources, which avoids most crossings, and centres it.
 * @param {Slot[]} layer
 * @param {number} box_breadth
 * @returns {number} the layer's breadth
 */
function arrange(layer, box_breadth) {
  for (const slot of layer) slot.across = slot.edges.reduce((sum, edge) => sum + edge.from.across / slot.edges.length, 0);
  layer.sort((one, other) => one.across - other.across);
  let breadth = 0;
  for (const slot of layer) {
    const size = SLOT_GAP + (slot.job ? box_breadth : 0);
    slot.across = breadth + size / 2;
    breadth += size;
  }
  for (const slot of layer) slot.across -= breadth / 2;
  return breadth;
}

/** @type {(job: Job, run: string, centre: string) => Element} */
function draw_box(job, run, centre) {
  const { name, state, array } = job;
  const href = query({ ...selection(), ...opening(run), ...(array ? { array: job.id } : { name }) });
  const short_name = name.length > NAME_MAX ? `${name.slice(0, NAME_MAX / 2 - 1)}…${name.slice(-NAME_MAX / 2)}` : name;
  const progress = array ? ` ${kit.number(array.states.finished ?? 0)}/${kit.number(array.count)}` : "";
  return kit.element(
    "svg:a",
    { href, class: state, transform: `translate(${centre})` },
    kit.element("svg:title", {}, `${name}: ${job.why ?? job.waits ?? state}`),
    kit.element("svg:rect", { x: -BOX_WIDTH / 2, y: -BOX_HEIGHT / 2, width: BOX_WIDTH, height: BOX_HEIGHT, rx: 6 }),
    kit.element("svg:text", { class: "name", y: -3 }, short_name),
    kit.element("svg:text", { y: 14 }, state + progress),
  );
}

/**
 * Draws the layers from left to right if they fit into `room` pixels, and otherwise from top to bottom.
 * @param {Job[]} jobs
 * @param {string} run the run's ID
 * @param {number} room
 */
export function draw_graph(jobs, run, room) {
  if (jobs.length > JOBS_MAX) return `A run of more than ${JOBS_MAX} jobs is not drawn. Its jobs are listed below.`;
  const layers = to_layers(jobs);
  const is_horizontal = layers.length * (BOX_WIDTH + LAYER_GAP) - LAYER_GAP + SLOT_GAP <= room;
  /** @type {(along: number, across: number) => number[]} */
  const oriented = (along, across) => (is_horizontal ? [along, across] : [across, along]);
  const [box_length, box_breadth] = oriented(BOX_WIDTH, BOX_HEIGHT);
  const breadth = Math.max(0, ...layers.map((layer) => arrange(layer, box_breadth)));
  /** Returns a point relative to the one at which edges enter a slot. @type {(slot: Slot, along: number, across?: number) => string} */
  const point = (slot, along, across = 0) =>
    oriented(SLOT_GAP / 2 + slot.layer * (box_length + LAYER_GAP) + along, breadth / 2 + slot.across + across).join();

  const [width, height] = oriented(Math.max(0, layers.length * (box_length + LAYER_GAP) - LAYER_GAP) + SLOT_GAP, breadth);
  const svg = kit.element("svg:svg", { width, height });
  for (const slot of layers.flat()) {
    for (const { from, is_any } of slot.edges) {
      const curve = `C${point(from, box_length + LAYER_GAP / 2)} ${point(slot, -LAYER_GAP * 0.7)} ${point(slot, -8)}`;
      const d = `M${point(from, box_length)} ${curve} L${point(slot, slot.job ? 0 : box_length)}`;
      svg.append(kit.element("svg:path", { d, class: is_any ? "edge any" : "edge" }));
    }
    if (!slot.job) continue;
    const arrowhead = `M${point(slot, -6, -4)} L${point(slot, -1)} ${point(slot, -6, 4)}`;
    if (slot.edges.length) svg.append(kit.element("svg:path", { d: arrowhead }));
    svg.append(draw_box(slot.job, run, point(slot, box_length / 2)));
  }
  return svg;
}
