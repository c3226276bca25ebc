/** NATS JetStream over its native protocol: a key-value bucket and a stream, each with three replicas. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Connect, Endpoint } from "../protocols/client.ts";
import { batchRecords, keyText, keyWriter, type Operation, valueOf } from "../protocols/request.ts";
import { Wire } from "../protocols/wire.ts";
import type { Contender } from "./contender.ts";
import { freePorts, scratchDirectory, startServers, type System, untilReady } from "./processes.ts";

const binary = "/usr/sbin/nats-server";

export const nats: Contender = {
  name: "nats",
  debian: "nats-server",
  installed: () => existsSync(binary),
  start: startNats,
  dialect: "nats",
  transport: "own",
  notes: {
    durability:
      "a majority has written a message to its files, but not synced them: JetStream does that every " +
      "two minutes. If machines lose power together, acknowledged writes may be lost",
    reads: "direct gets, the default of its clients: any replica responds, so they may be stale",
  },
};

const names = ["n1", "n2", "n3"];
const bucket = "KV_bench";

async function startNats(parent: string): Promise<System> {
  const directory = await scratchDirectory(parent);
  const ports = await freePorts(6);
  const routes = ports.slice(3).map((port) => `nats://127.0.0.1:${port}`);
  const commands = names.map((name, index) => [
    ...[binary, "--addr", "127.0.0.1", "--port", String(ports[index]), "--server_name", name],
    ...["--cluster_name", "bench", "--cluster", routes[index]!, "--routes", routes.join(",")],
    ...["--jetstream", "--store_dir", join(directory, name)],
  ]);
  const system = await startServers({
    name: "nats",
    directory,
    commands,
    endpoints: ports.slice(0, 3).map((port) => ({ host: "127.0.0.1", port })),
    ready: hasJetStream,
  });
  try {
    const common = { num_replicas: 3, storage: "file", retention: "limits" };
    await createStream(system.endpoints[0]!, { ...common, name: "log", subjects: ["log"] });
    // The settings with which NATS clients create a bucket that keeps one value per key.
    await createStream(system.endpoints[0]!, {
      ...common,
      name: bucket,
      subjects: ["$KV.bench.>"],
      max_msgs_per_subject: 1,
      discard: "new",
      allow_direct: true,
      allow_rollup_hdrs: true,
      deny_delete: true,
    });
  } catch (error) {
    await system.stop();
    throw error;
  }
  return system;
}

/** One server without streams. */
export async function startSingleNats(parent: string): Promise<System> {
  const directory = await scratchDirectory(parent);
  const [port] = await freePorts(1);
  return await startServers({
    name: "nats",
    directory,
    commands: [[
      binary,
      "--addr",
      "127.0.0.1",
      "--port",
      String(port),
      "--jetstream",
      "--store_dir",
      directory,
    ]],
    endpoints: [{ host: "127.0.0.1", port: port! }],
    ready: hasJetStream,
  });
}

async function hasJetStream(endpoint: Endpoint): Promise<boolean> {
  return (await query(endpoint, "$JS.API.INFO", "")).includes('"streams"');
}

async function createStream(
  endpoint: Endpoint,
  stream: { readonly name: string; readonly [setting: string]: unknown },
): Promise<void> {
  let response = "";
  await untilReady(`the stream "${stream.name}"`, async () => {
    response = await query(endpoint, `$JS.API.STREAM.CREATE.${stream.name}`, JSON.stringify(stream));
    return response.includes('"config"');
  }).catch((cause) => {
    throw new Error(`Cannot create the stream "${stream.name}": ${response}`, { cause });
  });
}

const hello = 'CONNECT {"verbose":false,"pedantic":false,"headers":true,"no_responders":true}\r\n';

/** Sends one request, and returns the response as text. */
async function query(endpoint: Endpoint, subject: string, payload: string): Promise<string> {
  const { promise, resolve, reject } = Promise.withResolvers<string>();
  const wire = await Wire.connect(endpoint, {
    receive(bytes) {
      return eachMessage(
        bytes,
        (line, from, to) => resolve(bytes.toString("utf8", line, Math.max(from, to))),
      );
    },
    broken: () => reject(new Error("Cannot query NATS: the connection broke")),
  });
  const inbox = `_INBOX.${crypto.randomUUID()}`;
  const length = Buffer.byteLength(payload);
  wire.write(
    Buffer.from(`${hello}SUB ${inbox} 1\r\nPUB ${subject} ${inbox} ${length}\r\n${payload}\r\n`),
  );
  const late = setTimeout(() => reject(new Error("Cannot query NATS: no response")), 5_000);
  return await promise.finally(() => {
    clearTimeout(late);
    wire.close();
  });
}

interface Request {
  readonly bytes: Buffer;
  setKey(key: number): void;
  setClient(client: number): void;
  readonly replies: number;
}

const clientText = (client: number) => `c-${String(client).padStart(5, "0")}`;

/** All clients share one connection. Each has its own reply subject. */
export const connectNats: Connect = async (target, clients, valueBytes, onResponse) => {
  const inbox = `_INBOX.${crypto.randomUUID()}`;
  const value = valueOf(valueBytes);
  const publish = (subject: string, payload: Buffer, times = 1): Request => {
    const head = Buffer.from(`PUB ${subject} ${inbox}.${clientText(0)} ${payload.length}\r\n`);
    const message = Buffer.concat([head, payload, Buffer.from("\r\n")]);
    const bytes = Buffer.concat(Array(times).fill(message));
    const setClient = keyWriter(bytes, { encodeKey: clientText });
    return { bytes, setKey: keyWriter(bytes), setClient, replies: times };
  };
  const put = publish(`$KV.bench.${keyText(0)}`, value);
  const requests: Partial<Record<Operation, Request>> = {
    put,
    insert: put,
    get: publish(`$JS.API.DIRECT.GET.${bucket}.$KV.bench.${keyText(0)}`, Buffer.alloc(0)),
    append: publish("log", value),
    appendMany: publish("log", value, batchRecords),
  };
  const left = new Uint8Array(clients);
  const failures = new Uint16Array(clients);
  const inboxBytes = inbox.length + ".c-".length;
  const wire: Wire = await Wire.connect(target, {
    receive: (bytes) =>
      eachMessage(bytes, (line, from, to) => {
        if (to < from) return wire.write(pong);
        // `MSG` or `HMSG`, and the subject.
        const at = bytes.indexOf(0x20, line) + 1 + inboxBytes;
        let client = 0;
        for (let digit = at; digit < at + 5; digit++) client = client * 10 + bytes[digit]! - 48;
        const status = statusOf(bytes, line, from);
        if (status !== 200) failures[client] = status;
        if (--left[client]! === 0) onResponse(client, failures[client] || 200);
      }),
    broken() {
      for (let client = 0; client < clients; client++) if (left[client]! > 0) onResponse(client, 0);
    },
  });
  wire.write(Buffer.from(`${hello}SUB ${inbox}.* 1\r\n`));
  return (client, operation, key) => {
    if (wire.closed) return queueMicrotask(() => onResponse(client, 0));
    const request = requests[operation]!;
    request.setKey(key);
    request.setClient(client);
    left[client] = request.replies;
    failures[client] = 0;
    wire.write(request.bytes);
  };
};

/** Subscribes on a connection of its own. Resolves once the server has registered that. */
export async function subscribeNats(
  target: Endpoint,
  subject: string,
  onMessage: () => void,
  broken: () => void,
): Promise<Wire> {
  const { promise, resolve } = Promise.withResolvers<void>();
  const wire: Wire = await Wire.connect(target, {
    receive(bytes) {
      if (bytes.includes(pong)) resolve();
      return eachMessage(bytes, (_, from, to) => to < from ? wire.write(pong) : onMessage());
    },
    broken,
  });
  wire.write(Buffer.from(`${hello}SUB ${subject} 1\r\nPING\r\n`));
  await promise;
  return wire;
}

const pong = Buffer.from("PONG\r\n");

/**
 * Calls `onMessage` with the start of the line and the payload's bounds for each complete message, and with `to < from`
 * for each PING. Returns the number of bytes consumed.
 */
export function eachMessage(
  bytes: Buffer,
  onMessage: (line: number, from: number, to: number) => void,
): number {
  let at = 0;
  for (;;) {
    const lineEnd = bytes.indexOf("\r\n", at);
    if (lineEnd < 0) return at;
    const kind = bytes[at];
    const from = lineEnd + 2;
    let next = from;
    // MSG and HMSG end in the length of what follows.
    if (kind === 0x4d || kind === 0x48) {
      let length = 0;
      for (let digit = bytes.lastIndexOf(0x20, lineEnd) + 1; digit < lineEnd; digit++) {
        length = length * 10 + bytes[digit]! - 48;
      }
      next = from + length + 2;
      if (next > bytes.length) return at;
      onMessage(at, from, from + length);
    } else if (kind === 0x50 && bytes[at + 1] === 0x49) onMessage(at, from, at);
    at = next;
  }
}

/** `HMSG` has a status in its first header if it has no value; the JSON of an acknowledgement begins with an error. */
function statusOf(bytes: Buffer, line: number, from: number): number {
  if (bytes[line] === 0x48) {
    const status = from + "NATS/1.0 ".length;
    return bytes[status - 1] === 0x20 ? Number(bytes.toString("latin1", status, status + 3)) : 200;
  }
  return bytes[from + 2] === 0x65 ? 500 : 200;
}
