// Socket.IO for test_rules.py. Without arguments, this is a replica that keeps its sessions in memory. With a URL and a
// count, it runs that many concurrent sessions and prints a JSON array with each session's replica, or null if it failed.
const { createServer } = require("node:http");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");

const TIMEOUT_MS = 60_000;

function serve() {
  const server = createServer((request, response) => response.end());
  new Server(server, { upgradeTimeout: TIMEOUT_MS }).on("connection", (socket) => {
    socket.on("port", (reply) => reply(process.env.PORT));
  });
  server.keepAliveTimeout = TIMEOUT_MS;
  server.listen(process.env.PORT, process.env.HOST);
}

/** Starts with polling, and exchanges one message at once and another after the upgrade to a WebSocket. */
function session(url) {
  const socket = io(url, { withCredentials: true, forceNew: true, reconnection: false, timeout: TIMEOUT_MS });
  return new Promise((resolve, reject) => {
    const upgrade = new Promise((done) => socket.io.engine.on("upgrade", done).on("upgradeError", reject));
    socket.on("connect_error", reject).on("disconnect", reject);
    Promise.all([socket.emitWithAck("port"), upgrade])
      .then(() => socket.emitWithAck("port"))
      .then(resolve, reject);
  }).catch(() => null);
}

const [url, count] = process.argv.slice(2);
if (url) {
  Promise.all(Array.from({ length: Number(count) }, () => session(url))).then((ports) => {
    process.stdout.write(JSON.stringify(ports), () => process.exit());
  });
} else {
  serve();
}
