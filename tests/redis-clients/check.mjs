// Checks node-redis against the server in REDIS_URL.
import assert from "node:assert/strict";
import { createClient, WatchError } from "redis";

const client = await createClient({ url: process.env.REDIS_URL }).connect();
const other = await createClient({ url: process.env.OTHER_REDIS_URL }).connect();
await client.flushDb();

await client.mSet({ a: "1", z: "2" });
assert.deepEqual(await client.mGet(["a", "z", "none"]), ["1", "2", null]);
assert.deepEqual(await client.multi().incr("a").incr("z").exec(), [2, 3]);
assert.deepEqual(await Promise.all([client.incr("a"), client.get("a"), client.expire("z", 600)]), [3, "3", 1]);
await client.hSet("hash", { f: "v" });
assert.deepEqual({ ...(await client.hGetAll("hash")) }, { f: "v" });
await client.zAdd("scores", { value: "m", score: 1.5 });
assert.deepEqual(await client.zRangeWithScores("scores", 0, -1), [{ value: "m", score: 1.5 }]);

const keys = [];
for await (const page of client.scanIterator({ COUNT: 1 })) keys.push(...page);
assert.deepEqual(keys, ["a", "hash", "scores", "z"]);

await client.watch("a");
await other.incr("a");
await assert.rejects(client.multi().incr("z").exec(), WatchError);

let listener;
const message = new Promise((resolve) => (listener = resolve));
await other.subscribe("node", listener);
assert.equal(await client.publish("node", "hello"), 1);
assert.equal(await message, "hello");
await Promise.all([client.close(), other.close()]);
