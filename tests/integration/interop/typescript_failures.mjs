// Publishes with the producer's default clients to servers that are slow or silent, and from files that fail:
// node typescript_failures.mjs BUILT_FOLDER SCENARIO. The current folder must contain server.key and server.crt.

import { createHash } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import { createServer } from "node:https";
import { Socket } from "node:net";
import { json } from "node:stream/consumers";
import { pathToFileURL } from "node:url";

const [built, scenario] = process.argv.slice(2);
const { Producer } = await import(pathToFileURL(`${built}/dist/producer.js`));
const MIB = 1024 ** 2;

// Scenarios that wait for a timeout run five times as fast as real time. The others can't, because a busy machine's
// stall of a few seconds would then look like a silent connection.
const SPEED = scenario.startsWith("silent") ? 5 : 1;
const setRealTimeout = globalThis.setTimeout;
const setSocketTimeout = Socket.prototype.setTimeout;
globalThis.setTimeout = (callback, delay, ...rest) => setRealTimeout(callback, delay / SPEED, ...rest);
Socket.prototype.setTimeout = function (delay, callback) {
  return setSocketTimeout.call(this, delay / SPEED, callback);
};
const pause = (seconds) => new Promise((resolve) => setTimeout(resolve, 1000 * seconds));
const silence = () => {};

/** Accept an object if it matches its checksum. Reading its first 64 MiB takes at least `seconds`. */
async function store(request, response, seconds = 0) {
  const hash = createHash("sha256");
  let [received, pauses] = [0, 0];
  for await (const chunk of request) {
    hash.update(chunk);
    received += chunk.length;
    if (received > pauses * MIB && pauses++ < 64) await pause(seconds / 64);
  }
  response.writeHead(hash.digest("base64") === request.headers["x-amz-checksum-sha256"] ? 200 : 400).end();
}

async function enqueue(request, response) {
  const { MessageBody } = await json(request);
  messages++;
  response.end(JSON.stringify({ MD5OfMessageBody: createHash("md5").update(MessageBody).digest("hex") }));
}

function file(bytes) {
  fs.writeFileSync("payload", Buffer.alloc(bytes, "content"));
  return { path: "payload" };
}

const scenarios = {
  "deleted file": () => ({
    payload: file(10),
    s3(_, response) {
      fs.rmSync("payload");
      response.writeHead(503).end("<Error><Code>SlowDown</Code></Error>");
    },
  }),
  "failing disk": () => ({
    payload: file(32 * MIB),
    s3(request) {
      fs.read = (...parameters) => parameters.pop()(new Error("EIO: i/o error, read"));
      request.resume();
    },
  }),
  "silent S3": () => ({ payload: file(10), s3: silence }),
  "silent SQS": () => ({ sqs: silence }),
  "silent once": () => ({ s3: (request, response) => puts > 1 && store(request, response) }),
  "slow file": () => ({ payload: file(96 * MIB), s3: (request, response) => store(request, response, 60) }),
  "slow bytes": () => ({
    payload: Buffer.alloc(96 * MIB, "content"),
    s3: (request, response) => store(request, response, 60),
  }),
  // The pool has 50 sockets, so the last events wait for 35 seconds.
  "full pool": () => ({ events: 400, s3: (request, response) => pause(5).then(() => store(request, response)) }),
};

const { payload = Buffer.from("content"), events = 1, s3 = store, sqs = enqueue } = scenarios[scenario]();
let [puts, messages] = [0, 0];
const tls = { key: fs.readFileSync("server.key"), cert: fs.readFileSync("server.crt") };
const server = createServer({ ...tls, keepAliveTimeout: 0 }, (request, response) => {
  request.socket.unref(); // only a request that the producer leaves open keeps the process alive
  if (request.method !== "PUT") return sqs(request, response);
  puts++;
  return s3(request, response);
});
await once(server.listen(0, "127.0.0.1"), "listening");
server.unref();

process.env.AWS_ENDPOINT_URL = `https://127.0.0.1:${server.address().port}`;
const producer = new Producer({
  CLAIM_CHECK_BUCKET: "payloads",
  CLAIM_CHECK_QUEUE_URL: `${process.env.AWS_ENDPOINT_URL}/000000000000/queue`,
  CLAIM_CHECK_BEFORE_SEND_SECONDS: "3600",
});
const publish = (_, number) => producer.publish({ tenantId: "acme", eventType: "Sent", messageId: `${number}`, payload });
try {
  await Promise.all(Array.from({ length: events }, publish));
  console.log(JSON.stringify({ puts, messages }));
} catch (error) {
  console.log(JSON.stringify({ puts, messages, error: `${error.name}: ${error.message}` }));
}
