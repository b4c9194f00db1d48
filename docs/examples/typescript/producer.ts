/**
 * Publishes events to a claim check pipeline. docs/reference/messages.md specifies what it writes. An event is
 * processed once, even if a Python producer also publishes the same bytes under its ID.
 *
 * It needs Node.js 26 or later, the same environment variables and permissions as a Python producer, and two packages:
 *
 *     npm install @aws-sdk/client-s3 @aws-sdk/client-sqs
 *
 * If you get an `InvalidEvent`, correct the event. After any other error, publish it again with the same `messageId`.
 * On a FIFO queue, pass a `groupId`, and await each event in a group before you publish the next.
 *
 * It sends one event at a time to a queue, with a payload of up to 5 GiB. It doesn't support batches, topics, event
 * buses, `domainRef`, custom attributes, or buckets whose policy requires encryption headers.
 *
 * A request is retried after about 20 seconds of silence. If every attempt times out, `publish` rejects with a
 * `TimeoutError`, which can take five minutes. A slow upload has no time limit. Clients that you pass to the
 * constructor keep their own settings.
 */

import { createHash } from "node:crypto";
import { createReadStream } from "node:fs";
import { stat } from "node:fs/promises";
import { Readable } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";

import { HeadObjectCommand, PutObjectCommand, S3Client, S3ServiceException } from "@aws-sdk/client-s3";
import { SendMessageCommand, SQSClient } from "@aws-sdk/client-sqs";

export interface Event {
  tenantId: string;
  eventType: string;
  /** The same in each attempt to publish this event. */
  messageId: string;
  /** Bytes, or a file, which is read as a stream. */
  payload: Uint8Array | { path: string };
  /** Default: application/octet-stream. */
  contentType?: string;
  /** Version of the schema of the payload. Default: 1. */
  eventVersion?: number;
  /** Events with the same key are the same work. Default: messageId. */
  idempotencyKey?: string;
  correlationId?: string;
  occurredAt?: Date;
  /** Required on a FIFO queue, which keeps the order within each group. */
  groupId?: string;
  /** The payload never travels inside the message. */
  sensitive?: boolean;
}

export interface Claim {
  bucket: string;
  key: string;
  versionId?: string | undefined;
  contentType: string;
  contentLength: number;
  sha256: string;
}

export interface Published {
  sqsMessageId: string | undefined;
  /** Undefined if the payload is inside the message. */
  claim: Claim | undefined;
}

/** The event was refused, and nothing was written. After any other error, publish the same event again. */
export class InvalidEvent extends Error {
  override name = "InvalidEvent";
}

type Variables = Record<string, string | undefined>;
type Content = Pick<Claim, "contentType" | "contentLength" | "sha256">;

const MAX_PUT_BYTES = 5 * 1024 ** 3;
const PUT_ATTEMPTS = 4;
/** For the message attributes, and those that a tracer adds. */
const ATTRIBUTE_BYTES = 1024;
/**
 * By default, the SDK waits forever on a connection that has gone silent. Its other timeouts would also end a slow
 * upload, or one that waits for a pooled socket.
 */
const IDLE_TIMEOUT = { requestHandler: { socketTimeout: 20_000 } };
const CHUNK_BYTES = 64 * 1024;

export class Producer {
  private readonly settings: ReturnType<typeof readSettings>;
  private readonly s3: S3Client;
  private readonly sqs: SQSClient;

  /** `variables` are those of `pipeline.producer_environment()`. */
  constructor(variables: Variables = process.env, s3 = defaultS3Client(), sqs = new SQSClient(IDLE_TIMEOUT)) {
    this.settings = readSettings(variables);
    this.s3 = s3;
    this.sqs = sqs;
  }

  /** Write the payload, and send the message when S3 has confirmed it. */
  async publish(event: Event): Promise<Published> {
    checkEvent(event, this.settings.fifo);
    const content = await this.describe(event);
    const header = {
      v: 1,
      messageId: event.messageId,
      eventType: event.eventType,
      eventVersion: event.eventVersion ?? 1,
      occurredAt: event.occurredAt?.toISOString(),
      publishedAt: new Date().toISOString(),
      tenantId: event.tenantId,
      correlationId: event.correlationId,
      idempotencyKey: identityOf(event),
    };
    let body = this.inlineBody(event, header, content);
    let claim: Claim | undefined;
    if (body === undefined) {
      claim = await this.store(event, content);
      body = encode({ ...header, payloadRef: claim });
    }
    const fingerprint = `${content.sha256}:${event.eventType}:${header.eventVersion}`;
    const deduplicationId = sha256(`${event.tenantId}#${identityOf(event)}#${fingerprint}`);
    const answer = await this.sqs.send(
      new SendMessageCommand({
        QueueUrl: this.settings.queueUrl,
        MessageBody: body,
        MessageAttributes: {
          eventType: { DataType: "String", StringValue: event.eventType },
          tenantId: { DataType: "String", StringValue: event.tenantId },
        },
        MessageGroupId: this.messageGroup(event),
        MessageDeduplicationId: this.settings.fifo ? deduplicationId : undefined,
      }),
    );
    return { sqsMessageId: answer.MessageId, claim };
  }

  private async describe({ payload, contentType }: Event): Promise<Content> {
    const contentLength = payload instanceof Uint8Array ? payload.length : (await stat(payload.path)).size;
    const limit = Math.min(this.settings.maxPayloadBytes, MAX_PUT_BYTES);
    check(contentLength <= limit, "payload", `up to ${limit} bytes`);
    const hash = createHash("sha256");
    for await (const chunk of payload instanceof Uint8Array ? [payload] : createReadStream(payload.path)) {
      hash.update(chunk);
    }
    return { contentType: contentType ?? "application/octet-stream", contentLength, sha256: hash.digest("hex") };
  }

  /** The envelope with the payload inside, if that is small, valid JSON. */
  private inlineBody({ payload, sensitive }: Event, header: object, { contentType }: Content): string | undefined {
    const limit = this.settings.inlineLimitBytes - ATTRIBUTE_BYTES;
    const isJson = /^(application\/json|[^;]+\+json)\s*(;|$)/i.test(contentType);
    if (sensitive || !isJson || !(payload instanceof Uint8Array) || payload.length > limit) return undefined;
    let text: string;
    try {
      text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(payload);
      JSON.parse(text);
    } catch {
      return undefined;
    }
    const body = encode({ ...header, inline: { contentType, body: text } });
    return Buffer.byteLength(body) <= limit ? body : undefined;
  }

  private async store(event: Event, content: Content): Promise<Claim> {
    const { bucket, beforeSendSeconds } = this.settings;
    const idHash = sha256(identityOf(event)).slice(0, 32);
    const firstKey = `payloads/tenants/${event.tenantId}/${event.eventType}/${idHash}/${content.sha256}`;
    let generation = 0;
    while (true) {
      const key = generation === 0 ? firstKey : `${firstKey}.${generation}`;
      const created = await this.putIfAbsent(key, event, content);
      if (created) return { bucket, key, versionId: versionOf(created), ...content };

      const existing = await this.s3.send(new HeadObjectCommand({ Bucket: bucket, Key: key }));
      const length = Number(existing.Metadata?.["uncompressed-length"] ?? existing.ContentLength);
      if (length !== content.contentLength || existing.Metadata?.["sha256"] !== content.sha256) {
        throw new Error("payload: the object of this event has other content. Find out who writes to the bucket");
      }
      const ageSeconds = (Date.now() - (existing.LastModified?.getTime() ?? 0)) / 1000;
      const expiresSoon = ageSeconds > beforeSendSeconds || existing.Metadata["upload"] !== undefined;
      const isCompressed = existing.Metadata["compression"] !== undefined;
      if (!expiresSoon && !isCompressed) return { bucket, key, versionId: versionOf(existing), ...content };
      generation = Math.max(generation + 1, Math.floor(Date.now() / 1000 / beforeSendSeconds) % 1e9);
    }
  }

  /** The answer of S3; undefined if the key exists. It retries by itself, because the SDK cannot repeat a stream. */
  private async putIfAbsent(key: string, event: Event, content: Content) {
    for (let attempt = 1; ; attempt++) {
      const body = event.payload instanceof Uint8Array ? event.payload : createReadStream(event.payload.path);
      const request = new AbortController();
      // The SDK doesn't listen for a file's errors, so they would end the process.
      if (body instanceof Readable) body.on("error", () => request.abort());
      try {
        return await this.s3.send(
          new PutObjectCommand({
            Bucket: this.settings.bucket,
            Key: key,
            Body: body,
            ContentType: content.contentType,
            ContentLength: content.contentLength,
            ChecksumSHA256: Buffer.from(content.sha256, "hex").toString("base64"),
            IfNoneMatch: "*",
            Metadata: { "tenant-id": event.tenantId, "event-id": headerText(event.messageId), sha256: content.sha256 },
          }),
          { abortSignal: request.signal },
        );
      } catch (error) {
        // S3 can answer before it has read the payload. Neither the file nor the connection must stay open.
        request.abort();
        if (body instanceof Readable) {
          if (body.errored) throw body.errored;
          body.destroy();
        }
        const status = error instanceof S3ServiceException ? error.$metadata.httpStatusCode : undefined;
        if (status === 412) return undefined;
        const isTemporary = status === undefined || status === 409 || status >= 500;
        if (!isTemporary || attempt === PUT_ATTEMPTS) throw error;
      }
      await sleep(Math.random() * 100 * 2 ** attempt);
    }
  }

  private messageGroup({ tenantId, groupId }: Event): string | undefined {
    if (groupId === undefined) return this.settings.fairQueues ? tenantId : undefined;
    if (!this.settings.tenantGroups) return groupId;
    const group = `${tenantId}#${groupId}`;
    return group.length <= 128 ? group : sha256(group);
  }
}

/**
 * Over TLS, Node.js sees no activity until a write ends, so this client writes bytes in chunks. It splits them just
 * before each attempt, because the SDK wouldn't retry a stream.
 */
function defaultS3Client(): S3Client {
  const client = new S3Client(IDLE_TIMEOUT);
  client.middlewareStack.add(
    (next) => (args) => {
      const request = args.request as { body?: unknown };
      if (!(request.body instanceof Uint8Array)) return next(args);
      return next({ ...args, request: { ...request, body: Readable.from(chunksOf(request.body)) } });
    },
    { step: "deserialize", priority: "low" },
  );
  return client;
}

function* chunksOf(bytes: Uint8Array): Generator<Uint8Array> {
  for (let start = 0; start < bytes.length; start += CHUNK_BYTES) yield bytes.subarray(start, start + CHUNK_BYTES);
}

function readSettings(variables: Variables) {
  function read(name: string, pattern: RegExp, allowed: string, fallback = ""): string {
    const value = variables[`CLAIM_CHECK_${name}`] || fallback;
    if (!pattern.test(value)) throw new Error(`CLAIM_CHECK_${name} is "${value}". Allowed: ${allowed}`);
    return value;
  }
  const flag = (name: string, fallback: string) => /true/i.test(read(name, /^(true|false)$/i, "true, false", fallback));
  const bytes = (name: string, fallback: string) => Number(read(name, /^\d+$/, "a number of bytes", fallback));

  read("WIRE_FORMAT", /^claim-check$/, "claim-check", "claim-check");
  const queueUrl = read("QUEUE_URL", /^https?:\/\//, "the URL of a queue");
  const inlines = read("INLINE", /^(auto|never)$/, "auto, never", "auto") === "auto";
  return {
    bucket: read("BUCKET", /./, "the name of a bucket"),
    queueUrl,
    fifo: queueUrl.endsWith(".fifo"),
    beforeSendSeconds: Number(read("BEFORE_SEND_SECONDS", /^[1-9]\d*$/, "a number of seconds from 1")),
    inlineLimitBytes: inlines ? bytes("INLINE_LIMIT_BYTES", "65536") : 0,
    maxPayloadBytes: bytes("MAX_PAYLOAD_BYTES", "536870912"),
    fairQueues: flag("FAIR_QUEUES", "false"),
    tenantGroups: flag("TENANT_GROUPS", "true"),
  };
}

const NAME = /^(?!\.\.?$)[\w.-]{1,128}$/;
const GROUP_ID = /^[!-~]{1,128}$/;
const CONTENT_TYPE = /^(?=.{1,255}$)[\w!#$%&'*+.^`|~-]+\/[\w!#$%&'*+.^`|~-]+([ \t]*;[ -~]*)?$/;
const NOT_IN_IDS = /^claim-check:test:|[\p{Cc}\p{Cs}\u2028-\u202e\u2066-\u2069]/u;

function checkEvent(event: Event, fifo: boolean): void {
  for (const field of ["tenantId", "eventType"] as const) {
    check(matches(event[field], NAME), field, "1 to 128 letters, digits, and . _ - (not . or ..)");
  }
  checkId("messageId", event.messageId, 128);
  for (const field of ["idempotencyKey", "correlationId"] as const) {
    if (event[field] !== undefined) checkId(field, event[field], 1024);
  }
  if (fifo || event.groupId !== undefined) {
    check(matches(event.groupId, GROUP_ID), "groupId", "1 to 128 ASCII letters, digits, and punctuation characters");
  }
  if (event.contentType !== undefined) {
    check(matches(event.contentType, CONTENT_TYPE), "contentType", "type/subtype, up to 255 ASCII characters");
  }
  const version = event.eventVersion ?? 1;
  check(Number.isInteger(version) && version >= 1 && version < 2 ** 31, "eventVersion", "1 to 2147483647");
  check(!Number.isNaN(event.occurredAt?.getTime()), "occurredAt", "a valid Date");
  const isPayload = event.payload instanceof Uint8Array || typeof event.payload?.path === "string";
  check(isPayload, "payload", "bytes, such as Buffer.from(text), or { path }");
}

function checkId(field: string, id: unknown, maxLength: number): void {
  const isValid = typeof id === "string" && id !== "" && [...id].length <= maxLength && !NOT_IN_IDS.test(id);
  check(isValid, field, `1 to ${maxLength} characters, no control characters, not beginning with claim-check:test:`);
}

function check(isValid: boolean, field: string, allowed: string): void {
  if (!isValid) throw new InvalidEvent(`${field}: not valid. Allowed: ${allowed}`);
}

function matches(value: unknown, pattern: RegExp): boolean {
  return typeof value === "string" && pattern.test(value);
}

function identityOf(event: Event): string {
  return event.idempotencyKey ?? event.messageId;
}

function versionOf(answer: { VersionId?: string | undefined }): string | undefined {
  return answer.VersionId === "null" ? undefined : answer.VersionId;
}

function sha256(text: string): string {
  return createHash("sha256").update(text, "utf8").digest("hex");
}

/** JSON allows two characters that SQS refuses. */
function encode(envelope: object): string {
  return JSON.stringify(envelope).replaceAll("\ufffe", "\\ufffe").replaceAll("\uffff", "\\uffff");
}

/** Metadata of S3 are HTTP headers, so they are printable ASCII. S3 would decode a value with "=?". */
function headerText(text: string): string {
  return text.replace(/[^!-$&-~]/gu, encodeURIComponent).replace(/=\?/g, "=%3F");
}
