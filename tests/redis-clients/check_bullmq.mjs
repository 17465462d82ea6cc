// Checks BullMQ with a worker on each node.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { FlowProducer, Queue, QueueEvents, Worker } from "bullmq";

const processors = {
  square: (job) => job.data ** 2,
  sum: async (job) => Object.values(await job.getChildrenValues()).reduce((sum, value) => sum + value),
  flaky: (job) => (job.attemptsMade < 2 ? Promise.reject(new Error("flaky")) : job.attemptsMade),
};
const nodes = process.env.REDIS_URLS.split(" ").map((url) => ({ connection: { url } }));
const queue = new Queue("jobs", nodes[0]);
const events = new QueueEvents("jobs", { ...nodes[1], lastEventId: "0" });
const flows = new FlowProducer(nodes[2]);
const workers = nodes.map((node) => new Worker("jobs", async (job) => processors[job.name](job), node));
const clients = [...workers, flows, events, queue];
const errors = [];
for (const client of clients) client.on("error", (error) => errors.push(error));
after(() => Promise.all(clients.map((client) => client.close())));

const resultOf = (job) => job.waitUntilFinished(events, 60_000);

test("plain, prioritized and delayed jobs", async () => {
  const options = [{}, { priority: 5 }, { delay: 200 }];
  const jobs = Array.from({ length: 90 }, (_, index) => ({
    name: "square",
    data: index + 1,
    opts: options[index % 3],
  }));
  for (const job of await queue.addBulk(jobs)) assert.equal(await resultOf(job), job.data ** 2);
  assert.equal(await queue.getCompletedCount(), jobs.length);
});

test("retries and failure", async () => {
  assert.equal(await resultOf(await queue.add("flaky", {}, { attempts: 3, backoff: 50 })), 2);
  await assert.rejects(resultOf(await queue.add("flaky", {}, { attempts: 2 })), { message: "flaky" });
});

test("a flow", async () => {
  const children = [3, 4].map((data) => ({ name: "square", queueName: "jobs", data }));
  const { job } = await flows.add({ name: "sum", queueName: "jobs", children });
  assert.equal(await resultOf(job), 25);
});

test("deduplication in a paused queue", async () => {
  await queue.pause();
  const add = (data) => queue.add("square", data, { deduplication: { id: "once" } });
  const job = await add(5);
  assert.equal((await add(6)).id, job.id);
  await queue.resume();
  assert.equal(await resultOf(job), 25);
});

test("obliteration", async () => {
  await queue.obliterate();
  assert.deepEqual(await queue.getJobs(), []);
});

test("no client reported an error", () => assert.deepEqual(errors, []));
