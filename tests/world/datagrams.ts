/**
 * Datagrams between machines. They are lost, duplicated, delayed and corrupted at random, and dropped if the path is
 * cut, overloaded, or has too small an MTU.
 */
import type { Millis, NodeId } from "../../core/ids.ts";
import { CarillonError } from "../../core/errors.ts";
import type { Datagram, DatagramEvents, DatagramSocket } from "../../edge/runtime.ts";
import type { Prng } from "../sim/prng.ts";
import type { Incarnation } from "./machine.ts";
import type { Network } from "./network.ts";

export interface DatagramFaults {
  readonly loss: number;
  readonly duplicate: number;
  /** Share of the datagrams that come so late that others overtake them. */
  readonly late: number;
  readonly corrupt: number;
  /** Larger datagrams are dropped. */
  readonly bytesMax: number;
}

export const harmless: DatagramFaults = { loss: 0, duplicate: 0, late: 0, corrupt: 0, bytesMax: 1_472 };

const lateMs = 20;
/** How long datagrams may wait for a busy path. Others are dropped. */
const queueMs = 100;
/** At most this many datagrams wait for a paused process. */
const socketDatagrams = 200;

interface Bound {
  readonly incarnation: Incarnation;
  readonly host: string;
  readonly port: number;
  readonly events: DatagramEvents;
  /** Number of datagrams that wait until the process is no longer paused. */
  waiting: number;
}

export class Datagrams {
  readonly #network: Network;
  readonly #prng: Prng;
  readonly #sockets = new Map<string, Bound>();
  /** By path: until when it is busy with earlier datagrams, and when the last of them arrives. */
  readonly #busy = new Map<number, { until: Millis; lastDue: Millis }>();

  constructor(network: Network, prng: Prng) {
    this.#network = network;
    this.#prng = prng;
  }

  open(incarnation: Incarnation, host: string, port: number, events: DatagramEvents): DatagramSocket {
    const address = `${host}:${port}`;
    if (this.#sockets.get(address)?.incarnation.alive) {
      throw new CarillonError("config", `Cannot listen on ${address}: the address is in use`);
    }
    const bound: Bound = { incarnation, host, port, events, waiting: 0 };
    this.#sockets.set(address, bound);
    const close = (): void => {
      if (this.#sockets.get(address) === bound) this.#sockets.delete(address);
    };
    incarnation.onEnd(close);
    return {
      host,
      port,
      datagramBytesMax: 65_507,
      // The machines share an Ethernet.
      localDatagramBytes: (to) => to.startsWith("127.") ? 65_507 : 1_452,
      send: (datagrams) => this.#send(bound, datagrams),
      close: () => Promise.resolve(close()),
    };
  }

  #send(from: Bound, datagrams: readonly Datagram[]): void {
    // The socket buffer has room for only some of them. The caller is not notified.
    const full = this.#network.buggify.strikes("full-socket");
    const taken = full === null ? datagrams.length : Math.floor(full * datagrams.length);
    for (const datagram of datagrams.slice(0, taken)) this.#carry(from, datagram);
  }

  #carry(from: Bound, { host, port, bytes }: Datagram): void {
    const { faults, loop: { queue } } = this.#network;
    const { loss, duplicate, late, corrupt, bytesMax } = faults.datagrams;
    const to = this.#network.nodeAt(host, port);
    if (to === null || bytes.byteLength > bytesMax || this.#prng.chance(loss)) return;
    const path = this.#path(from.incarnation.machine.id, to);
    const leaves = Math.max(queue.now, path.until) + bytes.byteLength / faults.bytesPerMs;
    if (leaves - queue.now > queueMs) return;
    path.until = leaves;
    const due = Math.max(
      leaves + this.#network.travel(this.#prng, from.incarnation.machine.id, to),
      path.lastDue,
    );
    path.lastDue = due;
    const carried = this.#prng.chance(corrupt) ? this.#damaged(bytes) : bytes.slice();
    const lateBy = this.#prng.chance(late) ? this.#prng.longTail(lateMs) : 0;
    queue.at(due + lateBy, () => this.#arrive(from, to, `${host}:${port}`, carried));
    if (this.#prng.chance(duplicate)) {
      queue.at(
        due + this.#prng.longTail(lateMs),
        () => this.#arrive(from, to, `${host}:${port}`, carried.slice()),
      );
    }
  }

  #arrive(from: Bound, to: NodeId, address: string, bytes: Uint8Array): void {
    const sender = from.incarnation.machine.id;
    if (this.#network.isCut(sender, to)) return;
    const socket = this.#sockets.get(address);
    if (socket === undefined) return this.#refuse(from, sender, to, address);
    const { incarnation } = socket;
    if (incarnation.machine.paused && ++socket.waiting > socketDatagrams) return;
    this.#network.arrived(sender, to, bytes.byteLength);
    incarnation.now(() => {
      socket.waiting = 0;
      if (this.#sockets.get(address) === socket) {
        socket.events.onDatagram({ host: from.host, port: from.port, bytes });
      }
    });
  }

  /** No socket is bound to the address. A powered machine reports that, and the sender is sometimes notified. */
  #refuse(from: Bound, sender: NodeId, to: NodeId, address: string): void {
    if (!this.#network.powered(to) || this.#network.isCut(to, sender)) return;
    if (this.#network.buggify.strikes("told-refused") === null) return;
    from.incarnation.after(this.#network.travel(this.#prng, to, sender), () => {
      if (this.#sockets.get(`${from.host}:${from.port}`) === from) {
        from.events.onError(`connection refused by ${address}`);
      }
    });
  }

  /** A copy that has one flipped bit or is truncated. */
  #damaged(bytes: Uint8Array): Uint8Array {
    if (bytes.byteLength === 0 || this.#prng.chance(0.2)) {
      return bytes.slice(0, this.#prng.int(bytes.byteLength + 1));
    }
    const copy = bytes.slice();
    copy[this.#prng.int(copy.byteLength)]! ^= 1 << this.#prng.int(8);
    return copy;
  }

  #path(from: NodeId, to: NodeId): { until: Millis; lastDue: Millis } {
    const key = from << 16 | to;
    const path = this.#busy.get(key) ?? { until: 0, lastDue: 0 };
    this.#busy.set(key, path);
    return path;
  }
}
