// Three Socket.IO servers with one socket each. An item is acknowledged when fetchSockets() finds all three sockets,
// and done when a broadcast has reached all three. Broadcasts are not stored, so a failure may drop some.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";

import { createAdapter } from "@socket.io/redis-adapter";
import { Server } from "socket.io";
import { io } from "socket.io-client";

import { connect, produce } from "./failover.js";

const receipts = new Map();

async function startServer() {
  const http = createServer().listen(0, "127.0.0.1");
  await once(http, "listening");
  const server = new Server(http, { adapter: createAdapter(connect(), connect(), { requestsTimeout: 2000 }) });
  io(`http://127.0.0.1:${http.address().port}`, { transports: ["websocket"] }).on("item", (n) => {
    receipts.set(n, (receipts.get(n) ?? new Set()).add(server));
    if (receipts.get(n).size === 3) console.log(`done ${n}`);
  });
  return server;
}

const servers = await Promise.all([startServer(), startServer(), startServer()]);
await produce(async (n) => {
  assert.equal((await servers[n % 3].fetchSockets()).length, 3);
  servers[n % 3].emit("item", n);
});
