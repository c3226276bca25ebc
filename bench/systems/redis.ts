/** One Redis server that syncs before it responds, and BullMQ for its clients. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { freePorts, scratchDirectory, startServers, type System } from "./processes.ts";

/** BullMQ has a native addon, so it is no dependency of the project. */
export const bullmqDirectory: string = join(import.meta.dirname!, "../../dist/bench/jobs");
export const installBullmq =
  "apt-get install redis-server && npm install --prefix dist/bench/jobs bullmq@6.9.0 ioredis@5";

export function hasBullmq(): boolean {
  return Bun.which("redis-server") !== null && existsSync(join(bullmqDirectory, "node_modules/bullmq"));
}

export async function startRedis(parent: string): Promise<System> {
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
