// The status page's section about shards. It stays hidden unless the cluster has several.

/**
 * @typedef {object} Shard
 * @property {string} name
 * @property {number} slots
 * @property {boolean} drained
 * @property {number | null} leader
 * @property {number} tolerated_failures
 * @property {{ node: number, address: string, reachable: boolean }[]} members
 * @typedef {object} Operation
 * @property {string | null} shard
 * @property {boolean} cancelled
 * @property {number} slots
 * @property {number} slots_done
 * @property {number} keys_done
 * @property {number} bytes_done
 * @property {string | null} obstacle
 * @property {{ source: string, target: string } | null} move
 * @typedef {object} ShardMap The response to `/shards`.
 * @property {number} epoch
 * @property {string} shard
 * @property {string} coordinator
 * @property {Shard[]} shards
 * @property {Operation | null} operation
 * @typedef {{ name: string, of: (row: Shard) => unknown, show?: (value: number) => string, number?: boolean }} Column
 * @typedef {object} Kit The parts of kit.js that this file uses.
 * @property {(place: HTMLElement | null, columns: Column[], key: (row: Shard) => unknown) => { tell: (rows: Shard[]) => void }} table
 * @property {(id: string, text: string) => void} say
 * @property {(value: number) => string} whole
 * @property {(value: number) => string} bytes
 * @property {(method: string, address: string) => Promise<ShardMap | null>} ask
 */

/** @type {(shard: Shard) => string} */
const state = (shard) => {
  if (shard.leader === null) return "no reachable leader";
  if (shard.slots === 0) return shard.drained ? "drained" : "no slots yet";
  return shard.tolerated_failures === 0 ? "cannot survive a failure" : "ok";
};

/** @type {(kit: Kit, operation: Operation) => void} */
const showOperation = (kit, operation) => {
  const name = operation.shard === null ? "Rebalancing" : `Draining shard ${operation.shard}`;
  const parts = [
    `${operation.cancelled ? "Cancelling" : name}: ${kit.whole(operation.slots_done)} of ${kit.whole(operation.slots)} slots`,
    `${kit.whole(operation.keys_done)} keys`,
    kit.bytes(operation.bytes_done),
  ];
  if (operation.move) parts.push(`current move: shard ${operation.move.source} to shard ${operation.move.target}`);
  kit.say("operation-summary", parts.join(" · "));
  const fraction = operation.slots === 0 ? 1 : operation.slots_done / operation.slots;
  document.getElementById("operation-progress")?.setAttribute("value", String(fraction));
};

/**
 * Creates the table of shards, and returns a function that refreshes the section.
 * @param {Kit} kit
 * @returns {() => Promise<void>}
 */
export function shardsPanel(kit) {
  const table = kit.table(
    document.getElementById("shard-list"),
    [
      { name: "Shard", of: (shard) => shard.name },
      { name: "State", of: state },
      { name: "Leader", of: (shard) => shard.members.find((member) => member.node === shard.leader)?.address ?? "–" },
      { name: "Nodes up", of: ({ members }) => `${members.filter((member) => member.reachable).length} of ${members.length}` },
      { name: "Slots", of: (shard) => shard.slots, show: kit.whole, number: true },
    ],
    (shard) => shard.name,
  );

  return async () => {
    // Only a replicated node can have shards.
    if (document.getElementById("replication")?.hidden) return;
    const map = await kit.ask("GET", "/shards").catch(() => null);
    if (!map) return;
    document.getElementById("shards")?.toggleAttribute("hidden", map.shards.length < 2);
    document.getElementById("operation")?.toggleAttribute("hidden", !map.operation);
    kit.say("shards-summary", `This node's shard: ${map.shard} · Coordinator: ${map.coordinator} · Epoch: ${kit.whole(map.epoch)}`);
    const problems = map.shards.filter((shard) => shard.leader === null).map((shard) => `Shard ${shard.name} has no reachable leader.`);
    if (map.operation?.obstacle) problems.push(`No slots are moving, because ${map.operation.obstacle}.`);
    kit.say("shards-problems", problems.join(" "));
    if (map.operation) showOperation(kit, map.operation);
    table.tell(map.shards);
  };
}
