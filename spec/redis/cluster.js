// What programs do with the clients of a Redis Cluster: node cluster.js PORT
//
// It says "ready" once each client did what its users do. Then the spec kills a node, and ends stdin: all is still there.
import assert from "node:assert/strict";
import { once } from "node:events";
import { promisify } from "node:util";

import Redis from "ioredis";
import { createCluster } from "redis";

const port = Number(process.argv[2]);
const keys = Array.from({ length: 200 }, (_, i) => `user:${i}`);
const say = (line) => process.stdout.write(`${line}\n`);

async function scanAll(client) {
  const found = [];
  for (const node of client.nodes("master")) {
    for await (const some of node.scanStream({ match: "user:*" })) found.push(...some);
  }
  return found.sort();
}

// The shards of a new cluster may still be moving.
async function withCurrentTopology(client, action) {
  for (;;) {
    try {
      return await action(client);
    } catch (error) {
      assert.match(error.message, /^CLUSTERDOWN slots have moved/);
      await promisify(client.refreshSlotsCache).call(client);
    }
  }
}

const first = new Redis.Cluster([{ host: "127.0.0.1", port }], { maxRedirections: 200 });
first.on("error", (error) => say(`ioredis: ${error.message}`));
await Promise.all(keys.map((key) => first.set(key, key)));
assert.deepEqual(await withCurrentTopology(first, scanAll), [...keys].sort());
const sizes = await withCurrentTopology(first, () => Promise.all(first.nodes("master").map((node) => node.dbsize())));
assert.ok(sizes.filter((size) => size > 0).length > 1, "keys lie on several nodes");
assert.equal(
  sizes.reduce((sum, size) => sum + size),
  keys.length,
);
assert.deepEqual(await first.multi().incr("{cart}.n").rpush("{cart}.items", "tea").exec(), [
  [null, 1],
  [null, 1],
]);
await assert.rejects(first.mget("user:1", "user:2"), /CROSSSLOT/);

const second = createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }] });
await second.connect();
assert.deepEqual(await Promise.all(keys.map((key) => second.get(key))), keys);
assert.deepEqual(await second.blPop("{cart}.items", 1), { key: "{cart}.items", element: "tea" });
const heard = new Promise((resolve, reject) => {
  second.sSubscribe("news", resolve).then(() => first.spublish("news", "hello"), reject);
});
assert.equal(await heard, "hello");
second.destroy();

say("ready");
await once(process.stdin.resume(), "end");
for (const key of keys) assert.equal(await first.get(key), key);
for (const key of keys) assert.equal(await first.append(key, "!"), key.length + 1);
first.disconnect();
say("all is there");
