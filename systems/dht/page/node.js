// The top of the status page, which names the node and says whether it serves.

/**
 * @typedef {object} Identity The response to `/node`.
 * @property {string | null} address
 * @property {number | null} member
 * @property {{ id: number, count: number } | null} static_node
 * @property {string | null} problem
 * @property {string | null} unready
 * @typedef {object} Kit The parts of kit.js that this file uses.
 * @property {(id: string, text: string) => void} say
 * @property {(address: string) => Promise<Identity>} request
 */

/** @type {(node: Identity) => string} */
const name = ({ address, member, static_node }) => {
  const place = address ? ` at ${address}` : "";
  if (static_node) return `Node ${static_node.id} of ${static_node.count} static nodes${place}`;
  return member === null ? `Standalone server${place}` : `Node ${member}${place}`;
};

/** @type {(node: Identity) => string} */
const service = ({ member, static_node, problem, unready }) => {
  if (problem) return `This node does not serve: ${problem}.`;
  if (unready) return `This node is not ready: ${unready}.`;
  if (static_node) return "This node serves its share of the keys. Each of the other nodes has a page of its own.";
  return member === null ? "This server serves requests." : "The cluster has a leader, and serves requests through this node.";
};

/**
 * Refreshes the node's name and state.
 * @param {Kit} kit
 * @returns {Promise<void>}
 */
export async function refreshNode(kit) {
  // The header of the page already reports a lost connection.
  const node = await kit.request("/node").catch(() => null);
  if (!node) return;
  document.title = `dht: ${name(node)}`;
  kit.say("node", name(node));
  kit.say("service", service(node));
  document.getElementById("service")?.setAttribute("class", `panel ${(node.problem ?? node.unready) ? "bad" : "good"}`);
}
