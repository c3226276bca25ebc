/**
 * etcd with delays between its members. A member has one peer address for all others, so a proxy at that address finds
 * the sender of a connection in the header that etcd's Raft transport adds to its requests.
 */
import { connect, createServer, type Server, type Socket } from "node:net";
import { startEtcd } from "./etcd.ts";
import type { System } from "./processes.ts";

/** `delayMs`: one way, between members numbered from 0. */
export async function startDistantEtcd(
  directory: string,
  delayMs: (from: number, to: number) => number,
): Promise<System> {
  const proxies: Server[] = [];
  const ports: number[] = [];
  const system = await startEtcd(directory, async (targets) => {
    for (const [to, target] of targets.entries()) {
      const proxy = createServer({ noDelay: true }, (near) => {
        const far = connect({ host: "127.0.0.1", port: target, noDelay: true });
        let from = -1;
        near.on("data", (bytes: Buffer) => {
          if (from >= 0) return;
          from = ports.indexOf(
            Number(/x-peerurls: http:\/\/[\d.]+:(\d+)/i.exec(bytes.toString("latin1"))?.[1]),
          );
        });
        // Only health probes and version checks have no such header.
        const delay = (): number => from < 0 ? 0 : delayMs(from, to);
        forward(near, far, delay);
        forward(far, near, delay);
      }).unref();
      await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve));
      proxies.push(proxy);
      ports.push((proxy.address() as { port: number }).port);
    }
    return ports;
  });
  return {
    ...system,
    async stop() {
      await system.stop();
      for (const proxy of proxies) proxy.close();
    },
  };
}

/** Keeps the order of bytes, whatever the order of the timers. */
function forward(source: Socket, target: Socket, delayMs: () => number): void {
  const held: Buffer[] = [];
  source.on("data", (bytes: Buffer) => {
    held.push(bytes);
    setTimeout(() => target.write(held.shift()!), delayMs());
  });
  // An error is followed by `close`.
  source.on("error", () => {}).on("close", () => setTimeout(() => target.end(), delayMs() + 1));
}
