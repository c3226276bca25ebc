/**
 * Ports for tests. A port is unbound between its allocation and the start of a node, and while that node restarts, so
 * test processes that run in parallel must not choose from one range. Each process reserves a block of its own.
 */
import { createSocket } from "node:dgram";
import { createServer, type Server } from "node:net";

/** Below the range of `carillon demo` and of ephemeral ports, and above the ports that browsers refuse. */
const blocks = { first: 6_700, size: 150, count: 22 } as const;

let reserved: Promise<number> | undefined;
let allocated = 0;

/** A simulation has ports of its own. */
export const simulated: { freePort: (() => number) | null } = { freePort: null };

/** Returns `count` different ports that are free for TCP and UDP. They are reused only after all others of the block. */
export async function freePorts(count: number): Promise<number[]> {
  if (simulated.freePort !== null) return Array.from({ length: count }, simulated.freePort);
  const first = await (reserved ??= reserveBlock());
  const ports: number[] = [];
  for (let attempt = 1; ports.length < count; attempt++) {
    if (attempt === blocks.size) throw new Error(`Cannot find ${count} free ports above ${first}`);
    const port = first + 1 + allocated++ % (blocks.size - 1);
    if (await isFree(port)) ports.push(port);
  }
  return ports;
}

/** Listening on the first port of a block reserves it until this process exits, however it exits. */
async function reserveBlock(): Promise<number> {
  const offset = Math.floor(Math.random() * blocks.count);
  for (let index = 0; index < blocks.count; index++) {
    const first = blocks.first + (offset + index) % blocks.count * blocks.size;
    const server = await listen(first);
    if (server === null) continue;
    server.unref();
    return first;
  }
  throw new Error(`Cannot reserve ports: ${blocks.count} test processes are running already`);
}

function listen(port: number): Promise<Server | null> {
  const server = createServer((socket) => socket.destroy());
  return new Promise((resolve) => {
    server.once("error", () => resolve(null));
    server.listen(port, "127.0.0.1", () => resolve(server));
  });
}

async function isFree(port: number): Promise<boolean> {
  const server = await listen(port);
  if (server === null) return false;
  const socket = createSocket("udp4");
  const isBound = await new Promise<boolean>((resolve) => {
    socket.once("error", () => resolve(false));
    socket.bind(port, "127.0.0.1", () => resolve(true));
  });
  await new Promise<void>((resolve) => socket.close(() => resolve()));
  await new Promise<void>((resolve) => server.close(() => resolve()));
  return isBound;
}
