/** ZooKeeper over its native protocol: big-endian numbers and length-prefixed strings. */
import { existsSync } from "node:fs";
import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { Connect, Endpoint, OnResponse } from "../protocols/client.ts";
import { connectPipeline, type Replies, type Request, request } from "../protocols/pipeline.ts";
import { batchRecords, keyText, type Operation, valueOf } from "../protocols/request.ts";
import type { Contender } from "./contender.ts";
import { freePorts, scratchDirectory, startServers, type System } from "./processes.ts";

const java = "/usr/bin/java";
const classes = ["zookeeper", "log4j-1.2", "slf4j-log4j12"].map((name) => `/usr/share/java/${name}.jar`);

/** Its npm client is no dependency of the project. programs/application.ts loads it from here. */
export const zookeeperClient = {
  install: "npm install --prefix dist/bench/zookeeper node-zookeeper-client@1.1.3",
  path: join(import.meta.dirname!, "../../dist/bench/zookeeper/node_modules/node-zookeeper-client"),
} as const;

export const zookeeper: Contender = {
  name: "zookeeper",
  debian: "zookeeper",
  installed: () => existsSync(java) && existsSync(classes[0]!),
  start: startZooKeeper,
  dialect: "zookeeper",
  transport: "own",
  notes: {
    durability: "a majority has synced the write to disk",
    reads:
      "a sync before each read, which makes it linearizable as long as the leader does not change. A read " +
      "without it may be stale, and costs less",
  },
};

export async function startZooKeeper(
  parent: string,
  env: Readonly<Record<string, string>> = {},
): Promise<System> {
  const directory = await scratchDirectory(parent);
  const ports = await freePorts(9);
  const servers = [1, 2, 3].map((id) => `server.${id}=127.0.0.1:${ports[id + 2]}:${ports[id + 5]}`);
  const commands = await Promise.all([1, 2, 3].map(async (id) => {
    const own = join(directory, `z${id}`);
    await mkdir(own);
    await writeFile(join(own, "myid"), String(id));
    const lines = [
      `dataDir=${own}`,
      "clientPortAddress=127.0.0.1",
      `clientPort=${ports[id - 1]}`,
      "tickTime=2000",
      "initLimit=10",
      "syncLimit=5",
      // All clients have the same address.
      "maxClientCnxns=0",
      `maxSessionTimeout=${sessionMs}`,
      "admin.enableServer=false",
      ...servers,
    ];
    const config = join(directory, `z${id}.cfg`);
    await writeFile(config, lines.join("\n"));
    const main = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
    return [java, "-Xmx2g", "-Dzookeeper.jmx.log4j.disable=true", "-cp", classes.join(":"), main, config];
  }));
  const system = await startServers({
    name: "zookeeper",
    directory,
    commands,
    env,
    endpoints: ports.slice(0, 3).map((port) => ({ host: "127.0.0.1", port })),
    ready: async (endpoint) => {
      await openSession(endpoint, () => {});
      return true;
    },
  });
  try {
    for (const path of ["/kv", "/log"]) await createNode(system.endpoints[0]!, path);
  } catch (error) {
    await system.stop();
    throw error;
  }
  return system;
}

/** Long, because open-loop clients can be idle and send no pings. */
const sessionMs = 120_000;

const int = (value: number): Buffer => {
  const bytes = Buffer.alloc(4);
  bytes.writeInt32BE(value);
  return bytes;
};
const sized = (bytes: Buffer | string): Buffer =>
  Buffer.concat([int(Buffer.byteLength(bytes)), Buffer.from(bytes)]);
const framed = (...parts: readonly Buffer[]): Buffer => sized(Buffer.concat(parts));

const types = { create: 1, getData: 4, setData: 5, sync: 9, multi: 14 } as const;
/** The request id. Responses arrive in request order, so it can be constant. */
const xid = int(1);
/** The ACL world:anyone with all permissions. */
const access = Buffer.concat([int(1), int(31), sized("world"), sized("anyone")]);
const create = (path: string, value: Buffer, sequential: boolean) =>
  Buffer.concat([sized(path), sized(value), access, int(sequential ? 2 : 0)]);

/** A number for the length, then a header: the xid, eight bytes of the last transaction and the error. */
const replies: Replies = {
  end(bytes, at) {
    const end = bytes.length - at < 4 ? Infinity : at + 4 + bytes.readInt32BE(at);
    return end <= bytes.length ? end : -1;
  },
  failed: (bytes, at) => bytes.readInt32BE(at + 16) !== 0,
};

/** Protocol version, last transaction seen, timeout, session, password, read-only. */
const handshake = request(
  framed(int(0), Buffer.alloc(8), int(sessionMs), Buffer.alloc(8), sized(Buffer.alloc(16)), Buffer.alloc(1)),
);

async function openSession(
  endpoint: Endpoint,
  onResponse: OnResponse,
): Promise<(client: number, request: Request) => void> {
  const connected = Promise.withResolvers<number>();
  let listener: OnResponse = (_client, status) => connected.resolve(status);
  const send = await connectPipeline(endpoint, replies, (client, status) => listener(client, status));
  send(0, handshake);
  // The handshake response has a different layout. A server that is not ready closes the connection.
  if (await connected.promise === 0) {
    throw new Error("Cannot open a session: ZooKeeper closed the connection");
  }
  listener = onResponse;
  return send;
}

/** The session ends with the server, or when it has been idle for long. */
async function createNode(endpoint: Endpoint, path: string): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<number>();
  const send = await openSession(endpoint, (_client, status) => resolve(status));
  send(0, request(framed(xid, int(types.create), create(path, Buffer.alloc(0), false))));
  if (await promise !== 200) throw new Error(`Cannot create "${path}" in ZooKeeper`);
}

/** All clients share one session, which costs ZooKeeper less than many. */
export const connectZooKeeper: Connect = async (target, _clients, valueBytes, onResponse) => {
  const value = valueOf(valueBytes);
  const path = `/kv/${keyText(0)}`;
  const record = create("/log/r-", value, true);
  const part = Buffer.concat([int(types.create), Buffer.from([0]), int(-1), record]);
  const end = Buffer.concat([int(-1), Buffer.from([1]), int(-1)]);
  const requests: Partial<Record<Operation, Request>> = {
    insert: request(framed(xid, int(types.create), create(path, value, false))),
    put: request(framed(xid, int(types.setData), sized(path), sized(value), int(-1))),
    get: request(
      framed(xid, int(types.sync), sized(path)),
      framed(xid, int(types.getData), sized(path), Buffer.alloc(1)),
    ),
    append: request(framed(xid, int(types.create), record)),
    appendMany: request(framed(xid, int(types.multi), ...Array(batchRecords).fill(part), end)),
  };
  const send = await openSession(target, onResponse);
  return (client, operation, key) => {
    const request = requests[operation]!;
    request.setKey(key);
    send(client, request);
  };
};
