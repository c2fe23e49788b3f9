// Runs the request handler whose source is the first argument, and prints the server's URL.
// GET /.requests returns the requests that arrived since the last such call.
const http = require("http");
const zlib = require("zlib");

const state = {};
const requests = [];
const handle = new Function("request", "response", "url", "body", "state", "json", "zlib", process.argv[2]);

const server = http.createServer((request, response) => {
  if (request.url === "/.requests") return response.end(JSON.stringify(requests.splice(0)));
  const chunks = [];
  request.on("data", (chunk) => chunks.push(chunk));
  request.on("end", () => {
    const body = Buffer.concat(chunks).toString();
    const { method, url: target, headers } = request;
    requests.push({ method, target, headers, body: body.slice(0, 1000), port: request.socket.remotePort });
    const json = (value, status = 200, more = {}) => response.writeHead(status, more).end(JSON.stringify(value));
    handle(request, response, new URL(target, `http://${headers.host}`), body, state, json, zlib);
  });
});
server.keepAliveTimeout = 60000;
server.listen(0, "127.0.0.1", () => console.log(`http://127.0.0.1:${server.address().port}`));
