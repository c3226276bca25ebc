/** One Redis server that syncs before it responds, and BullMQ for its clients. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Peer } from "./contender.ts";
import { freePorts, scratchDirectory, startServers, type System } from "./processes.ts";

/** BullMQ has a native addon, so it is no dependency of the project. */
export const bullmqDirectory: string = join(import.meta.dirname!, "../../dist/bench/jobs");
export const bullmqVersion = "6.9.0";

export const bullmq: Peer = {
  name: "bullmq",
  debian: "redis-server",
  install:
    `apt-get install redis-server && npm install --prefix dist/bench/jobs bullmq@${bullmqVersion} ioredis@5`,
  installed: () =>
    Bun.which("redis-server") !== null && existsSync(join(bullmqDirectory, "node_modules/bullmq")),
  start: startRedis,
  notes: {
    durability: "its only server has synced the write to disk; nothing is replicated",
    reads: "the latest value",
  },
};

async function startRedis(parent: string): Promise<System> {
  const directory = await scratchDirectory(parent);
  const [port] = await freePorts(1) as [number];
  return await startServers({
    name: "bullmq",
    directory,
    commands: [[
      ...["redis-server", "--bind", "127.0.0.1", "--port", String(port), "--dir", directory],
      ...["--appendonly", "yes", "--appendfsync", "always", "--save", ""],
    ]],
    endpoints: [{ host: "127.0.0.1", port }],
    ready: async () => (await Bun.$`redis-cli -p ${port} ping`.text()).includes("PONG"),
  });
}
