// Checks ioredis against the server in REDIS_URL: with a database in the URL, or in cluster mode.
import assert from "node:assert/strict";
import { once } from "node:events";
import { Cluster, Redis } from "ioredis";

const other = new Redis(process.env.OTHER_REDIS_URL);
const clusterMode = process.argv[2] === "cluster";
const client = clusterMode ? new Cluster([process.env.REDIS_URL]) : new Redis(`${process.env.REDIS_URL}/1`);
client.on("error", assert.ifError);

await other.set("a", "database 0");
if (!clusterMode) await client.flushdb();
assert.equal(await other.get("a"), "database 0");
assert.equal(await client.get("a"), clusterMode ? "database 0" : null);

client.defineCommand("copyValue", { numberOfKeys: 2, lua: "redis.call('set', KEYS[2], redis.call('get', KEYS[1]))" });
const replies = await client.multi().set("a{tag}", 1).copyValue("a{tag}", "z{tag}").incr("z{tag}").exec();
assert.deepEqual(replies.at(-1), [null, 2]);

await client.subscribe("ioredis");
const message = once(client, "message");
await other.publish("ioredis", "hello");
assert.deepEqual(await message, ["ioredis", "hello"]);
client.disconnect();
other.disconnect();
