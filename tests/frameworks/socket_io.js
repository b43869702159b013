// Socket.IO servers that share their rooms through the Redis adapter. With the name of an adapter as its argument, this
// file runs one server.
"use strict";

const assert = require("node:assert/strict");
const { createServer } = require("node:http");
const { createAdapter, createShardedAdapter } = require("@socket.io/redis-adapter");
const Redis = require("ioredis");
const { Server } = require("socket.io");
const { io: connect } = require("socket.io-client");
const { numbers, shared } = require("../dht/node/_tests.js");
const { WAIT_MS_MAX, nextEvent, runAndExit, startChild, waitUntil } = require("./harness.js");

const ADAPTERS = { classic: createAdapter, sharded: createShardedAdapter };

async function serve(adapter) {
  const [publisher, subscriber] = [new Redis(shared), new Redis(shared)];
  const http = createServer();
  const io = new Server(http, { adapter: ADAPTERS[adapter](publisher, subscriber) });
  io.on("connection", (socket) => {
    socket.join("room");
    socket.on("chat", (text) => io.to("room").emit("chat", text));
    // The request to the other servers times out if one of them has just died.
    socket.on("count", (reply) => io.in("room").fetchSockets().then((sockets) => reply(sockets.length), () => reply(null)));
  });
  await subscriber.ping();
  http.listen(0, "127.0.0.1", () => process.send(http.address().port));
}

// Starts a server, and connects one client to it.
async function startMember(adapter) {
  const server = startChild(adapter);
  const socket = connect(`http://127.0.0.1:${await nextEvent(server, "message")}`, { transports: ["websocket"] });
  const received = [];
  socket.on("chat", (text) => received.push(text));
  return { server, socket, received };
}

async function checkBroadcast(members) {
  for (const { socket } of members) {
    await waitUntil(async () => (await socket.timeout(WAIT_MS_MAX).emitWithAck("count")) === members.length);
  }
  numbers(20).forEach((number) => members[0].socket.emit("chat", number));
  for (const { received } of members) {
    await waitUntil(() => received.length >= 20);
    assert.deepEqual(received.splice(0), numbers(20));
  }
}

async function check(adapter) {
  const members = await Promise.all(numbers(3).map(() => startMember(adapter)));
  await checkBroadcast(members);
  members[0].server.kill("SIGKILL");
  await checkBroadcast(members.slice(1));
  members.forEach(({ server }) => server.kill("SIGKILL"));
}

if (process.argv[2]) {
  serve(process.argv[2]);
} else {
  runAndExit({
    test_broadcasts_survive_killed_server: () => check("classic"),
    test_sharded_broadcasts_survive_killed_server: () => check("sharded"),
  });
}
