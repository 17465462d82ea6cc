// A worker of check_sentinel.py.
import { setTimeout } from "node:timers/promises";
import { Redis } from "ioredis";

const urls = process.env.REDIS_URLS.split(" ").map((url) => new URL(url));
const client = new Redis({ name: "node", sentinels: urls.map((url) => ({ host: url.hostname, port: url.port })) });
client.on("error", (error) => console.error(error.message));
for (;;) {
  try {
    await client.incr("node");
    console.log(await client.info("server"));
  } catch (error) {
    console.error(error.message);
  }
  await setTimeout(200);
}
