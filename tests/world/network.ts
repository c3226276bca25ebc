/**
 * The network as links and clients see it: connections that carry bytes in order. They can be slow, reset, or silent in one
 * direction. A cut path holds its bytes until it is repaired. When a process exits, its machine notifies the peer; a
 * machine that loses power does not.
 */
import type { Millis, NodeId } from "../../core/ids.ts";
import type { Pass } from "../../edge/requests/send.ts";
import type { OutgoingStream, OutgoingStreamEvents } from "../../edge/runtime.ts";
import type { Prng } from "../sim/prng.ts";
import type { Buggify } from "./buggify.ts";
import { Connection } from "./connection.ts";
import { type DatagramFaults, Datagrams } from "./datagrams.ts";
import { type Caller, HttpCall, socketError } from "./http_call.ts";
import type { Loop } from "./loop.ts";
import type { Incarnation, Machine } from "./machine.ts";
import type { Pipe } from "./pipe.ts";

export interface NetworkFaults {
  readonly delayMinMs: Millis;
  readonly delayTypicalMs: Millis;
  /** Share of the segments that must be retransmitted. Later segments wait for them. */
  readonly loss: number;
  /** Per connection; for datagrams, per path. */
  readonly bytesPerMs: number;
  readonly datagrams: DatagramFaults;
}

/** Approximate retransmission delay. */
const retransmitMs = 60;
export interface NetworkEvents {
  /** This many bytes have reached the other side. `sentAt` is known only for connections. */
  onArrival(from: NodeId, to: NodeId, bytes: number, sentAt?: Millis): void;
}

/** The machine of the clients. Its paths can be cut and slowed like those between nodes. */
export const outside: NodeId = 0;

/** A connection between two machines, as faults see it. */
export interface Socket {
  /** The machine that has lost power without notifying the other end. */
  readonly silentAt: NodeId | null;
  joins(a: NodeId, b: NodeId): boolean;
  touches(machine: NodeId): boolean;
  /** Resets the connection: bytes in flight are lost, and both sides are notified. */
  reset(): void;
  /** The process at one end has exited, and its operating system closes the connection. */
  hangUp(machine: NodeId): void;
  /** The machine at one end has lost its power. What it had sent before still arrives. */
  goSilent(machine: NodeId): void;
}

/** The machine of an address other than 10.0.0.N; null if there is none. */
type Locate = (host: string, port: number) => NodeId | null;

export class Network {
  faults: NetworkFaults;
  /** The paths that faults have cut or reset. The oracle of errors removes those that it has seen. */
  readonly breaks: (readonly [NodeId, NodeId])[] = [];
  readonly buggify: Buggify;
  readonly datagrams: Datagrams;
  readonly #loop: Loop;
  readonly #prng: Prng;
  readonly #events: NetworkEvents;
  readonly #machines: ReadonlyMap<NodeId, Machine>;
  readonly #locate: Locate;
  readonly #connections = new Set<Socket>();
  /** By path, the number of faults that currently cut it. `#waiting` has the pipes that wait for its repair. */
  readonly #cuts = new Map<string, number>();
  readonly #extraMs = new Map<string, Millis>();
  readonly #waiting = new Map<string, Set<Pipe>>();

  constructor(
    options: {
      readonly loop: Loop;
      readonly prng: Prng;
      readonly faults: NetworkFaults;
      readonly machines: ReadonlyMap<NodeId, Machine>;
      readonly buggify: Buggify;
      readonly events: NetworkEvents;
      readonly locate?: Locate;
    },
  ) {
    this.#loop = options.loop;
    this.#prng = options.prng;
    this.faults = options.faults;
    this.#machines = options.machines;
    this.#locate = options.locate ?? (() => null);
    this.#events = options.events;
    this.buggify = options.buggify;
    this.datagrams = new Datagrams(this, options.prng.split("datagrams"));
  }

  connect(
    incarnation: Incarnation,
    url: string,
    headers: Readonly<Record<string, string>>,
    events: OutgoingStreamEvents,
  ): OutgoingStream {
    const to = this.#machineAt(url)!;
    const connection = new Connection(this, incarnation, to, { url, headers }, events);
    this.#connections.add(connection);
    return connection.stream;
  }

  /** An HTTP client with its own connections, in a node's process or else on the machine `outside`. */
  pass(process?: Incarnation): Pass {
    const caller: Caller = {
      id: process?.machine.id ?? outside,
      now: (act) => process === undefined ? act() : process.now(act),
      connections: new Map(),
    };
    return (url, outgoing) => {
      if (outgoing.signal.aborted) return Promise.reject(outgoing.signal.reason);
      const machine = this.#machineAt(url);
      if (machine === undefined) return Promise.reject(socketError("getaddrinfo", "ENOTFOUND", url));
      const call = new HttpCall(this, caller, machine, url, outgoing);
      this.#connections.add(call);
      return call.response;
    };
  }

  /** Like the global `fetch`, on the machine `outside`. The request is sent once its body is complete. */
  fetcher(): (input: string | URL | Request, init?: RequestInit) => Promise<Response> {
    const pass = this.pass();
    return async (input, init) => {
      const request = new Request(input as Request, init);
      const { method, signal } = request;
      const body = request.body === null ? {} : { body: new Uint8Array(await request.arrayBuffer()) };
      const url = typeof input === "string" ? input : request.url;
      return await pass(url, { method, headers: Object.fromEntries(request.headers), signal, ...body });
    };
  }

  cut(from: NodeId, to: NodeId): void {
    this.breaks.push([from, to]);
    const path = `${from} ${to}`;
    this.#cuts.set(path, (this.#cuts.get(path) ?? 0) + 1);
  }

  mend(from: NodeId, to: NodeId): void {
    const path = `${from} ${to}`;
    const left = (this.#cuts.get(path) ?? 0) - 1;
    if (left > 0) return void this.#cuts.set(path, left);
    this.#cuts.delete(path);
    const waiting = this.#waiting.get(path);
    this.#waiting.delete(path);
    for (const pipe of waiting ?? []) pipe.resume(this.delay(from, to));
  }

  mendAll(): void {
    this.#extraMs.clear();
    for (const path of [...this.#cuts.keys()]) {
      const [from, to] = path.split(" ").map(Number);
      while (this.#cuts.has(path)) this.mend(from!, to!);
    }
  }

  slow(from: NodeId, to: NodeId, byMs: Millis): void {
    const path = `${from} ${to}`;
    this.#extraMs.set(path, (this.#extraMs.get(path) ?? 0) + byMs);
  }

  /** Resets the connections between two machines. Bytes in flight are lost. */
  breakBetween(a: NodeId, b: NodeId): void {
    this.breaks.push([a, b]);
    for (const connection of [...this.#connections]) {
      if (connection.joins(a, b)) connection.reset();
    }
  }

  /** A process has exited. Its peers are notified, unless the machine has lost power. */
  processEnded(machine: NodeId, silently: boolean): void {
    for (const connection of [...this.#connections]) {
      if (!connection.touches(machine)) continue;
      if (silently) connection.goSilent(machine);
      else connection.hangUp(machine);
    }
  }

  /** A machine has restarted, and resets the connections that its peers still consider open. */
  restarted(machine: NodeId): void {
    for (const connection of [...this.#connections]) {
      if (connection.silentAt === machine) connection.hangUp(machine);
    }
  }

  /** Draws the delay of one segment, including a retransmission if it is lost. */
  delay(from: NodeId, to: NodeId): Millis {
    const { loss } = this.faults;
    const again = loss > 0 && this.#prng.chance(loss) ? retransmitMs + this.#prng.longTail(retransmitMs) : 0;
    return again + this.travel(this.#prng, from, to);
  }

  /** Draws the delay of a packet that is not retransmitted. */
  travel(prng: Prng, from: NodeId, to: NodeId): Millis {
    const { delayMinMs, delayTypicalMs } = this.faults;
    return delayMinMs + prng.longTail(delayTypicalMs) + this.extraMs(from, to);
  }

  isCut(from: NodeId, to: NodeId): boolean {
    return this.#cuts.has(`${from} ${to}`);
  }

  extraMs(from: NodeId, to: NodeId): Millis {
    return this.#extraMs.get(`${from} ${to}`) ?? 0;
  }

  /** The delay that has been added to the slowest path. */
  get extraMsMax(): Millis {
    return Math.max(0, ...this.#extraMs.values());
  }

  powered(node: NodeId): boolean {
    return this.#machines.get(node)?.powered ?? false;
  }

  get loop(): Loop {
    return this.#loop;
  }

  /** Whether the path is open. If it is cut, the pipe resumes when it is repaired. */
  passes(pipe: Pipe): boolean {
    const path = `${pipe.from} ${pipe.to}`;
    if (!this.#cuts.has(path)) return true;
    const waiting = this.#waiting.get(path) ?? new Set();
    this.#waiting.set(path, waiting.add(pipe));
    return false;
  }

  arrived(from: NodeId, to: NodeId, bytes: number, sentAt?: Millis): void {
    this.#events.onArrival(from, to, bytes, sentAt);
  }

  forget(connection: Socket): void {
    this.#connections.delete(connection);
  }

  /** 10.0.0.7 is the machine of node 7. Null for an address that no machine has. */
  nodeAt(host: string, port: number): NodeId | null {
    const match = /^10\.0\.0\.(\d+)$/.exec(host);
    return match === null ? this.#locate(host, port) : Number(match[1]);
  }

  #machineAt(url: string): Machine | undefined {
    const { hostname, port } = new URL(url);
    return this.#machines.get(this.nodeAt(hostname, Number(port)) ?? -1);
  }
}

export function hostOf(node: NodeId): string {
  return `10.0.0.${node}`;
}

/** The address of a node's link. */
export function addressOf(node: NodeId): string {
  return `${hostOf(node)}:4000`;
}
