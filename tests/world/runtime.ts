/** The `Runtime` of one incarnation on a simulated machine. The seed determines every result. */
import { crc32 } from "node:zlib";
import type { Micros, Millis } from "../../core/ids.ts";
import { cryptography } from "../../edge/runtime/cryptography.ts";
import { type Clock, type Runtime, unixMillis } from "../../edge/runtime.ts";
import { wallStart } from "../sim/clocks.ts";
import type { Buggify } from "./buggify.ts";
import type { Loop } from "./loop.ts";
import type { Incarnation } from "./machine.ts";
import type { Network } from "./network.ts";
import type { Plan } from "./plan.ts";
import { Port } from "./port.ts";
import { openRpcPort } from "./rpc_port.ts";
import { cheapCryptography } from "./sealing.ts";

/** Timer resolution. Timers never fire early. */
const grainMs = 0.01;
/** The CPU time that a process reports, so that the balancer sees which nodes are busy. */
const secondsPerWrite = 0.004;

export function simulatedRuntime(
  incarnation: Incarnation,
  network: Network,
  { tickMs, sealing }: Pick<Plan, "tickMs" | "sealing">,
  buggify: Buggify,
): Runtime {
  const writesBefore = incarnation.machine.writes;
  return {
    name: "node",
    version: "simulated",
    clock: simulatedClock(incarnation, tickMs, buggify),
    resources: {
      openFilesMax: Infinity,
      memoryLimit: () => ({ bytes: 16 * 2 ** 30, source: "machine" }),
      residentBytes: () => 0,
      cpuSeconds: () => (incarnation.machine.writes - writesBefore) * secondsPerWrite,
    },
    serveRpc: async (address, serve) => await Promise.resolve(openRpcPort(incarnation, address, serve)),
    openDisk: () => Promise.resolve(incarnation.machine.disk.open(incarnation)),
    serveHttp: async (address, fetch) => await Promise.resolve(new Port(incarnation, address, { fetch })),
    openStream: (url, headers, events) => network.connect(incarnation, url, headers, events),
    // An address in use is a rejected promise.
    openDatagrams: async ({ host, port }, events) =>
      await network.datagrams.open(incarnation, host, port, events),
    resolve: (host) => Promise.resolve(host),
    cryptography: sealing === "real" ? cryptography : cheapCryptography,
    entropy: () => incarnation.prng.next(),
    crc32: (bytes, seed) => crc32(bytes, seed),
    collectGarbage: () => {},
    giveMemoryBack: () => {},
  };
}

/** `tickMs` is the delay before a node's next tick. Everything that arrives until then is handled in that tick. */
function simulatedClock(incarnation: Incarnation, tickMs: Millis, buggify: Buggify): Runtime["clock"] {
  const { clock, loop: { queue } } = incarnation.machine;
  const simulated: Runtime["clock"] = {
    now: () => clock.now(queue.now),
    mono: () => clock.now(queue.now).mono,
    unixMs: () => Math.floor(unixMillis(clock.now(queue.now).wall)),
    after: (ms, callback) => simulated.wakeAt(simulated.mono() + ms, callback),
    wakeAt(at, callback) {
      if (at === Infinity) return nothing;
      let due = Math.max(Math.ceil(clock.trueTimeOf(at) / grainMs) * grainMs, queue.now);
      while (clock.now(due).mono < at) due += grainMs;
      const late = buggify.strikes("late-alarm");
      const timer = incarnation.at(late === null ? due : due + late * 30, callback);
      return () => timer.cancel();
    },
    soon(callback) {
      const late = buggify.strikes("late-turn");
      incarnation.after(late === null ? tickMs : tickMs + late * 20, callback);
    },
  };
  return simulated;
}

/** The clock of the machine `outside`, for clients: true time, without faults. */
export function outsideClock({ queue }: Loop): Runtime["clock"] {
  const wall = (): Micros => wallStart + Math.floor(queue.now * 1_000);
  const wakeAt: Clock["wakeAt"] = (at, callback) => {
    if (at === Infinity) return nothing;
    const event = queue.at(at, callback);
    return () => queue.cancel(event);
  };
  return {
    now: () => ({ mono: queue.now, wall: wall() }),
    mono: () => queue.now,
    unixMs: () => Math.floor(unixMillis(wall())),
    after: (ms, callback) => wakeAt(queue.now + ms, callback),
    wakeAt,
    soon: (callback) => void queue.after(0, callback),
  };
}

function nothing(): void {}
