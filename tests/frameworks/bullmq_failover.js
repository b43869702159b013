// The BullMQ producer (with the argument `produce`) and worker (with `work`) of test_failover.py.
"use strict";

const { appendFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const JOB_MS = 5;
const sentinels = process.env.SENTINELS.split(",").map((each) => ({ host: each.split(":")[0], port: Number(each.split(":")[1]) }));
const connection = { sentinels, name: "mymaster" };
// By default, a job that was handed out just before a failover is recovered after 30 to 60 seconds, and only once.
const QUICK_RECOVERY = { lockDuration: 2000, stalledInterval: 1000, maxStalledCount: 100 };

// ioredis repeats a command whose connection fails, but not one that a node without a leader refuses.
const submit = (queue, number) =>
  queue.add("record", { number }).catch((error) => {
    if (!error.message.includes("CLUSTERDOWN")) throw error;
    return submit(queue, number);
  });

async function produce() {
  const queue = new Queue("failover", { connection }).on("error", console.error);
  for await (const line of createInterface({ input: process.stdin })) await submit(queue, line);
  await queue.close();
}

async function record(job) {
  await sleep(JOB_MS);
  appendFileSync(process.env.FINISHED, `${job.data.number}\n`);
}

if (process.argv[2] === "produce") {
  produce();
} else {
  new Worker("failover", record, { connection, concurrency: 4, ...QUICK_RECOVERY }).on("error", console.error);
}
