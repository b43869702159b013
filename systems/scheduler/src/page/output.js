// Follows the output of a job. New text is appended, so that the reader keeps the scroll position and the selection.
import { request } from "./view.js";

/** @import { Output } from "./types.d.ts" */

export const STREAMS = /** @type {const} */ (["stdout", "stderr"]);

/** An element that is scrolled to within this many pixels of its end follows new text. */
const END_PIXELS = 8;

/**
 * Appends text, and removes the oldest text beyond `characters_max`.
 * @param {HTMLElement} place
 * @param {string} text
 * @param {number} characters_max
 * @returns {boolean} whether text was removed
 */
function append(place, text, characters_max) {
  if (!text) return false;
  const is_at_end = place.scrollHeight - place.scrollTop - place.clientHeight <= END_PIXELS;
  const node = place.firstChild instanceof Text ? place.firstChild : place.appendChild(new Text());
  node.appendData(text);
  const excess = node.length - characters_max;
  if (excess > 0) node.deleteData(0, excess);
  if (is_at_end) place.scrollTop = place.scrollHeight;
  return excess > 0;
}

export class OutputFollower {
  attempt = 0;
  offsets = { stdout: 0, stderr: 0 };
  /** Whether the page lacks a part of each stream. */
  has_gap = { stdout: false, stderr: false };
  is_loading = false;

  /**
   * @param {string} id the job's ID
   * @param {{ stdout: HTMLElement, stderr: HTMLElement }} places may be the same element
   * @param {number} characters_max the limit for each element
   */
  constructor(id, places, characters_max) {
    this.id = id;
    this.places = places;
    this.characters_max = characters_max;
  }

  /**
   * Shows the new output of an attempt, and returns the server's reply. It does nothing during an earlier call.
   * @param {number} attempt
   */
  async load(attempt) {
    if (this.is_loading) return undefined;
    if (attempt !== this.attempt) this.restart(attempt);
    const { stdout, stderr } = this.offsets;
    this.is_loading = true;
    /** @type {Output | ""} */
    const reply = await request(`/api/v1/jobs/${this.id}/output?attempt=${attempt}&stdout=${stdout}&stderr=${stderr}`).finally(() => {
      this.is_loading = false;
    });
    // The browser hides a redirect to another node, which the page may not follow.
    if (!reply) throw new Error("Another node has the output until the job ends. The download links lead to it.");
    for (const stream of STREAMS) {
      const is_cut = append(this.places[stream], reply[stream], this.characters_max);
      this.has_gap[stream] ||= is_cut || reply[`${stream}_left_out`] > 0;
      this.offsets[stream] = reply[`${stream}_next`];
    }
    return reply;
  }

  restart(/** @type {number} */ attempt) {
    this.attempt = attempt;
    for (const stream of STREAMS) {
      this.offsets[stream] = 0;
      this.has_gap[stream] = false;
      this.places[stream].replaceChildren();
    }
  }
}
