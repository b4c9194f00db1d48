// Publishes with the producer in TypeScript: node typescript_driver.mjs FOLDER < steps.json
// For each step, it prints the result and the requests to S3.

import fs from "node:fs";
import { createRequire } from "node:module";
import { Readable } from "node:stream";
import { pathToFileURL } from "node:url";

const compiled = pathToFileURL(`${process.argv[2]}/dist/producer.js`);
const { Producer } = await import(compiled);
const { S3Client } = createRequire(compiled)("@aws-sdk/client-s3");
const realNow = Date.now;

/** A client that records its requests, and answers the first ones itself: the emulator has no conflicts. */
function clientWith(failures, requests) {
  const client = new S3Client();
  const handler = client.config.requestHandler;
  const handle = handler.handle.bind(handler);
  handler.handle = async (request, options) => {
    requests.push({ method: request.method, headers: request.headers });
    if (failures.length === 0) return withLateEnds(() => handle(request, options));
    const [statusCode, code] = failures.shift();
    const body = Readable.from([Buffer.from(`<Error><Code>${code}</Code></Error>`)]);
    return { response: { statusCode, headers: {}, body } };
  };
  return client;
}

/** Report the end of each file that is being sent only after S3 has answered, as can happen on a busy machine. */
const read = fs.read;
let heldEnds;
fs.read = (...parameters) => {
  const done = parameters.pop();
  read(...parameters, (error, length, buffer) => {
    if (length === 0 && heldEnds) heldEnds.push(() => done(error, length, buffer));
    else done(error, length, buffer);
  });
};

async function withLateEnds(send) {
  const held = (heldEnds = []);
  try {
    return await send();
  } finally {
    heldEnds = undefined;
    setImmediate(() => held.forEach((report) => report()));
  }
}

const results = [];
for (const { variables, event, failures = [], laterSeconds = 0 } of JSON.parse(fs.readFileSync(0, "utf8"))) {
  const requests = [];
  const { payloadBase64, occurredAt, ...fields } = event;
  if (payloadBase64 !== undefined) fields.payload = Buffer.from(payloadBase64, "base64");
  if (occurredAt !== undefined) fields.occurredAt = new Date(occurredAt);
  Date.now = () => realNow() + 1000 * laterSeconds;
  try {
    results.push({ ...(await new Producer(variables, clientWith(failures, requests)).publish(fields)), requests });
  } catch (error) {
    results.push({ error: `${error.name}: ${error.message}`, requests });
  }
}
console.log(JSON.stringify(results));

// This timer fires only if something else keeps the process alive.
setTimeout(() => {
  throw new Error(`a request was left open: ${process.getActiveResourcesInfo()}`);
}, 10_000).unref();
