// The status page's tables about keys: memory by type, the largest keys and the most used keys.

/**
 * @typedef {Record<string, string | number | null>} Row
 * @typedef {{ name: string, of: (row: Row) => unknown, show?: (value: number) => string, number?: boolean }} Column
 * @typedef {object} Kit The parts of kit.js that this file uses.
 * @property {(place: HTMLElement | null, columns: Column[], key: (row: Row) => unknown) => { tell: (rows: Row[]) => void }} table
 * @property {(value: number) => string} whole
 * @property {(value: number) => string} bytes
 * @property {(method: string, address: string) => Promise<Record<string, Row[]> | null>} ask
 */

// Each request starts a survey on the server, unless one is running.
const INTERVAL_MS = 1500;

/**
 * Creates the tables, and returns a function that refreshes them if enough time has passed.
 * @param {Kit} kit
 * @returns {() => Promise<void>}
 */
export function keyTables(kit) {
  /** @type {(name: string, field: string, show: (value: number) => string) => Column} */
  const figure = (name, field, show) => ({ name, of: (row) => row[field], show, number: true });
  /** @type {Column} */
  const key = { name: "Key", of: (row) => row.name ?? "(hidden)" };
  /** @type {Column} */
  const type = { name: "Type", of: (row) => row.type };
  const database = figure("Database", "database", kit.whole);
  const memory = figure("Memory", "bytes", kit.bytes);
  const tables = Object.entries({
    types: [type, figure("Keys", "keys", kit.whole), memory],
    largest: [key, database, type, figure("Length", "length", kit.whole), memory],
    hottest: [key, database, figure("Uses/s", "uses_per_second", kit.whole)],
  }).map(([id, columns]) => ({ id, table: kit.table(document.getElementById(id), columns, (row) => row.rank) }));

  let askedAt = -Infinity;
  return async () => {
    if (performance.now() - askedAt < INTERVAL_MS) return;
    askedAt = performance.now();
    // The header of the page already reports a lost connection.
    const report = await kit.ask("GET", "/keys").catch(() => null);
    if (!report) return;
    for (const { id, table } of tables) table.tell(report[id].map((row, rank) => ({ ...row, rank })));
  };
}
