// Prints the jobs per second of BullMQ, from submission to completion. The argument is the number of jobs.
"use strict";

const { Queue, Worker } = require("bullmq");
const { numbers, shared: connection } = require("../node/_tests.js");
const { nextEvent } = require("./_harness.js");

const CONCURRENCY = 50;

async function measure(count) {
  const queue = new Queue("rate", { connection });
  const worker = new Worker("rate", async (job) => job.data.number ** 2, { connection, concurrency: CONCURRENCY });
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
  let completed = 0;
  worker.on("completed", () => {
    completed += 1;
    if (completed === count) worker.emit("finished");
  });
  const submit = async (first) => {
    for (let number = first; number < count; number += CONCURRENCY) await queue.add("square", { number });
  };
  const start = performance.now();
  await Promise.all([nextEvent(worker, "finished"), ...numbers(CONCURRENCY).map(submit)]);
  console.log(String((count * 1000) / (performance.now() - start)));
  await Promise.all([worker.close(), queue.close()]);
}

measure(Number(process.argv[2]));
