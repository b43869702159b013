// The status page's section about replication. It stays hidden on a node without replication.

/**
 * @typedef {object} Member
 * @property {number} node
 * @property {string} address
 * @property {string} role
 * @property {boolean} reachable
 * @property {boolean} disk_full
 * @property {boolean} disk_hung
 * @property {number | null} slow_disk_ms
 * @property {number | null} clock_error_seconds
 * @property {boolean} syncing
 * @property {boolean} diverged
 * @property {number[]} unlinked
 * @property {boolean} data_differs
 * @property {number} index
 * @property {number} [lag]
 * @property {number | null} snapshot_bytes
 * @typedef {object} Cluster The response to `/replication`.
 * @property {number} node
 * @property {number} term
 * @property {number} elections
 * @property {number} committed
 * @property {number} snapshot_transfers
 * @property {Member[]} members
 * @typedef {{ name: string, of: (row: Member) => unknown, show?: (value: number) => string, number?: boolean }} Column
 * @typedef {object} Kit The parts of kit.js that this file uses.
 * @property {(place: HTMLElement | null, columns: Column[], key: (row: Member) => unknown) => { tell: (rows: Member[]) => void }} table
 * @property {(id: string, text: string) => void} say
 * @property {(value: number) => string} whole
 * @property {(value: number) => string} bytes
 * @property {(method: string, address: string) => Promise<Cluster | null>} ask
 */

/**
 * Creates the table of members, and returns a function that refreshes the section.
 * @param {Kit} kit
 * @returns {() => Promise<void>}
 */
export function replicationPanel(kit) {
  /** @type {(member: Member) => string} */
  const state = (member) => {
    if (member.data_differs) return "data differ";
    if (member.diverged) return "log has diverged";
    if (!member.reachable) return "unreachable";
    if (member.disk_full) return "disk full";
    if (member.disk_hung) return "disk hangs";
    if (member.snapshot_bytes !== null) return `receiving a snapshot: ${kit.bytes(member.snapshot_bytes)}`;
    if (member.syncing) return "syncing";
    if (member.slow_disk_ms) return `disk slow: ${kit.whole(member.slow_disk_ms)} ms`;
    if (member.clock_error_seconds) return `clock off by ${kit.whole(Math.abs(member.clock_error_seconds))} s`;
    return member.unlinked.length > 0 ? `no link to node ${member.unlinked.join(", ")}` : "ok";
  };
  const members = kit.table(
    document.getElementById("members"),
    [
      { name: "Node", of: (member) => member.node },
      { name: "Address", of: (member) => member.address },
      { name: "Role", of: (member) => member.role },
      { name: "State", of: state },
      { name: "Log index", of: (member) => member.index, show: kit.whole, number: true },
      { name: "Lag", of: (member) => member.lag, show: kit.whole, number: true },
    ],
    (member) => member.node,
  );

  /** @type {(cluster: Cluster) => void} */
  const show = (cluster) => {
    document.getElementById("replication")?.removeAttribute("hidden");
    const role = cluster.members.find((member) => member.node === cluster.node)?.role;
    const self = role ? `Node ${cluster.node}: ${role}` : "Not a member yet";
    const figures = [
      `Term: ${kit.whole(cluster.term)}`,
      `Elections: ${kit.whole(cluster.elections)}`,
      `Commit index: ${kit.whole(cluster.committed)}`,
      `Snapshots sent: ${kit.whole(cluster.snapshot_transfers)}`,
    ];
    kit.say("replication-summary", [self, ...figures].join(" · "));
    const troubled = cluster.members.filter((member) => state(member) !== "ok");
    const problems = troubled.map((member) => `Node ${member.node}: ${state(member)}.`);
    kit.say("replication-problems", problems.join(" "));
    const rows = cluster.members.map((member) => {
      // Only a node itself can tell how far its log goes.
      const index = member.reachable ? member.index : NaN;
      return { ...member, index, lag: Math.max(0, cluster.committed - index) };
    });
    members.tell(rows);
  };

  let isReplicated = true;
  return async () => {
    if (!isReplicated) return;
    // The header of the page already reports a lost connection.
    const cluster = await kit.ask("GET", "/replication").catch(() => undefined);
    if (cluster) show(cluster);
    isReplicated = cluster !== null;
  };
}
