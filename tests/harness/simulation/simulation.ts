/**
 * Machines, their network and virtual time for tests, without random faults. The test itself runs on one of the machines:
 * while a simulation exists, `#runtime`, `fetch` and the global clocks are those of that machine. So `open`, `until` and
 * all other code in a test work as they do in real time. All machines share the ports of 127.0.0.1.
 */
import { runtime } from "#runtime";
import { assert } from "../../../core/assert.ts";
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import { globalPlatform } from "../../../edge/requests/platform.ts";
import { type Runtime, unixMillis } from "../../../edge/runtime.ts";
import { cryptography } from "../../../edge/runtime/cryptography.ts";
import { NodeClock, wallStart } from "../../sim/clocks.ts";
import { Prng } from "../../sim/prng.ts";
import { Buggify } from "../../world/buggify.ts";
import { harmless } from "../../world/datagrams.ts";
import { SimDisk } from "../../world/disk.ts";
import { type Incarnation, Machine } from "../../world/machine.ts";
import { Network, outside } from "../../world/network.ts";
import { simulatedRuntime } from "../../world/runtime.ts";
import { cheapCryptography } from "../../world/sealing.ts";
import * as ports from "../ports.ts";
import { Directories } from "./disk.ts";
import { replace, VirtualTime } from "./time.ts";
// Nodes import these on first use, which would take real time.
import "../../../edge/protocols/facades/deno/connect.ts";
import "../../../edge/protocols/facades/etcd/server.ts";
import "../../../edge/node/open.ts";
import "../../../edge/node/check_options.ts";
import "../../../edge/backups/stored/encryption.ts";
import "../../../edge/backups/schedule/schedule.ts";
import "../../../edge/security/tls/load.ts";

export interface SimulationOptions {
  /** How long a tick, a packet and a disk write each take. With 0, a loop of calls would keep time from passing. */
  readonly stepMs?: Millis;
  /** Default false: packets are authenticated, but not encrypted, which saves CPU time. */
  readonly isEncrypted?: boolean;
  /** What the clocks show at the start. Default: the real time. */
  readonly unixMs?: number;
  /** Larger datagrams are dropped. */
  readonly mtuBytes?: number | undefined;
}

const loopback = "127.0.0.1";
const localNames = /^(localhost|127\.0\.0\.1|0\.0\.0\.0|\[?::1?\]?)$/;
/** Lower ids are for the machines that tests number themselves, whose addresses are 10.0.0.N. */
const firstUnnumbered = 1_000;
const firstFreePort = 20_000;

export class Simulation implements Disposable {
  /** The simulation that the test runs in; null in real time. */
  static current: Simulation | null = null;
  readonly time: VirtualTime;
  readonly network: Network;
  /** Called for every packet, or part of a stream, that arrives. */
  onArrival: (from: NodeId, to: NodeId, bytes: number) => void = () => {};
  readonly #options: SimulationOptions;
  readonly #stepMs: Millis;
  readonly #prng = new Prng(1);
  /** For the choices of clients, such as their node and their back-off. */
  readonly #clientPrng = new Prng(2);
  readonly #buggify = new NoFaults(this.#prng);
  readonly #machines = new Map<NodeId, Machine>();
  readonly #directories = new Directories();
  /** The machine that has last listened on each port of 127.0.0.1. */
  readonly #listeners = new Map<number, Machine>();
  readonly #withoutUdp = new Set<Machine>();
  readonly #own: Runtime;
  #nextId = firstUnnumbered;
  #nextPort = firstFreePort;
  #leave: () => void;

  constructor(options: SimulationOptions = {}) {
    this.time = new VirtualTime(options.unixMs);
    this.#options = options;
    this.#stepMs = options.stepMs ?? 0.25;
    const datagrams = { ...harmless, bytesMax: options.mtuBytes ?? harmless.bytesMax };
    this.network = new Network({
      loop: this.time.loop,
      prng: this.#prng,
      faults: { delayMinMs: this.#stepMs, delayTypicalMs: 0, loss: 0, bytesPerMs: 1e9, datagrams },
      machines: this.#machines,
      buggify: this.#buggify,
      events: { onArrival: (from, to, bytes) => this.onArrival(from, to, bytes) },
      locate: (host, port) => localNames.test(host) ? this.#listeners.get(port)?.id ?? outside : null,
    });
    this.#own = this.runtimeOf(this.machine(outside).begin());
    this.#leave = this.#enter();
  }

  /** The machine with this id, which is created if needed. Default: a new one. */
  machine(id: NodeId = this.#nextId++): Machine {
    const known = this.#machines.get(id);
    if (known !== undefined) return known;
    const prng = this.#prng.split(`machine ${id}`);
    const clock = new NodeClock({ offsetMs: 0, drift: 0, stepMs: 0, stepEveryMs: Infinity }, prng);
    clock.step(this.time.unixMsAtStart - unixMillis(wallStart));
    const faults = { syncMinMs: this.#stepMs, syncTypicalMs: 0, torn: 0, whole: 1 };
    const disk = new SimDisk(`machine ${id}`, faults, prng, this.#buggify, { onSafe: () => {} });
    const machine = new Machine({ id, loop: this.time.loop, clock, disk, prng });
    this.#machines.set(id, machine);
    return machine;
  }

  runtimeOf(process: Incarnation): Runtime {
    const plan = { tickMs: this.#stepMs, sealing: "real" } as const;
    const simulated = simulatedRuntime(process, this.network, plan, this.#buggify);
    const { aead, block } = this.#options.isEncrypted ? cryptography : cheapCryptography;
    const listening =
      <A extends Address, B, T>(listen: (address: A, serve: B) => Promise<T>) =>
      async (address: A, serve: B): Promise<T> => await listen(this.#bind(process, address), serve);
    return {
      ...simulated,
      name: runtime.name,
      version: runtime.version,
      cryptography: { ...cryptography, aead, block },
      openDisk: (directory) => Promise.try(() => this.#directories.open(process, directory)),
      serveHttp: listening(simulated.serveHttp),
      serveRpc: listening(simulated.serveRpc),
      openDatagrams: listening((address, events) =>
        simulated.openDatagrams({ ...address, host: addressOf(address.host) }, {
          ...events,
          onDatagram: (datagram) => {
            const ends = [process.machine, this.#listeners.get(datagram.port)!];
            if (!ends.some((machine) => this.#withoutUdp.has(machine))) events.onDatagram(datagram);
          },
        })
      ),
      resolve: (host) => Promise.resolve(addressOf(host)),
      request: this.network.pass(process),
    };
  }

  /** Ends the machine's process like `kill -9`. */
  kill(machine: Machine): void {
    machine.end();
    this.network.processEnded(machine.id, false);
  }

  /** Drops the datagrams from and to the machine like a firewall, until the returned function is called. */
  blockUdp(machine: Machine): () => void {
    this.#withoutUdp.add(machine);
    return () => void this.#withoutUdp.delete(machine);
  }

  /** Runs `act` in real time and with real sockets. The simulation stands still meanwhile. */
  async outside<T>(act: () => T | Promise<T>): Promise<T> {
    this.#leave();
    try {
      return await this.time.during(Promise.try(act));
    } finally {
      this.#leave = this.#enter();
    }
  }

  [Symbol.dispose](): void {
    this.time.hold();
    for (const machine of this.#machines.values()) machine.end();
    this.#leave();
  }

  #enter(): () => void {
    assert(Simulation.current === null, "Cannot start a simulation: another one is running");
    const restores = [
      replace(Simulation, { current: this }),
      replace(ports.simulated, { freePort: () => this.#nextPort++ }),
      replace(runtime, this.#own),
      replace(globalPlatform, { entropy: () => this.#clientPrng.next() }),
      replace(globalThis, { fetch: this.network.fetcher() }),
      this.time.replaceGlobals(),
    ];
    return () => restores.forEach((restore) => restore());
  }

  #bind<A extends Address>({ machine }: Incarnation, address: A): A {
    assert(!("tls" in address && address.tls), "Cannot simulate TLS: run this test in real time");
    const port = address.port || this.#nextPort++;
    if (!localNames.test(address.host)) return { ...address, port };
    const other = this.#listeners.get(port);
    if (other !== machine && other?.incarnation?.ports.has(port)) {
      throw new CarillonError("config", `Cannot listen on ${address.host}:${port}: it is in use`);
    }
    this.#listeners.set(port, machine);
    return { ...address, port };
  }
}

interface Address {
  readonly host: string;
  readonly port: number;
}

function addressOf(host: string): string {
  return localNames.test(host) ? loopback : host;
}

class NoFaults extends Buggify {
  override strikes(): null {
    return null;
  }
}
