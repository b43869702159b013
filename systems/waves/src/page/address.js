// The parameters with which the page's URL identifies a wave and the network of its time.
"use strict";

/**
 * @typedef {object} Network The part of `/state` that a wave depends on.
 * @property {[name: string, port: number, cpu: number, load: number, alive: number][]} units
 * @property {[a: number, b: number, cut: number][]} links
 */

const wave_address = (() => {
  /**
   * Returns the FNV-1a hash of a wave's messages and its network. It differs if a link is opened for another network, if a
   * part of the link is missing, or if a restarted service has given the ID to another wave.
   * @type {(network: Network, messages: string) => string}
   */
  const checksum = ({ units, links }, messages) => {
    const bytes = new TextEncoder().encode(JSON.stringify([units.map((unit) => [unit[0], unit[4]]), links, messages]));
    return (bytes.reduce((hash, byte) => Math.imul(hash ^ byte, 0x01000193), 0x811c9dc5) >>> 0).toString(36);
  };

  /** @type {(network: Network, messages: string) => [string, string][]} */
  const write = (network, messages) => {
    const dead = network.units.flatMap((unit, id) => (unit[4] ? [] : [id]));
    const cut = network.links.filter((link) => link[2]).map(([a, b]) => `${a}-${b}`);
    const all = { of: String(network.units.length), dead: dead.join("."), cut: cut.join("."), check: checksum(network, messages) };
    return Object.entries(all).filter(([, value]) => value);
  };

  /** @type {(parameters: URLSearchParams) => { of: number, dead: number[], cut: number[][] }} */
  const read = (parameters) => ({
    of: Number(parameters.get("of")),
    dead: parameters.get("dead")?.split(".").map(Number) ?? [],
    cut: parameters.get("cut")?.split(".").map((link) => link.split("-").map(Number)) ?? [],
  });

  return { checksum, write, read };
})();

Object.assign(globalThis, { wave_address });
