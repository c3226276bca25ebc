/**
 * Hosts with paths between them. This also drives the sans-IO parties behind the hosts: each is given what
 * arrives, asked for what it has to send, and woken when it wants to be, a little late, as by real timers. A
 * host may get another address now and then, as behind a NAT. Datagrams to the old address are lost.
 */
import { assert } from "../../core/assert.ts";
import type { Millis } from "../../core/ids.ts";
import type { Datagram } from "../../edge/runtime.ts";
import { Prng } from "../sim/prng.ts";
import { type Event, EventQueue } from "../sim/queue.ts";
import { clear, type Conditions, Path } from "./path.ts";

export interface Address {
  readonly host: string;
  readonly port: number;
}

/** What an endpoint and a connection have in common. */
export interface Party {
  receive(bytes: Uint8Array, from: Address, now: Millis): void;
  take(now: Millis): Datagram | null;
  /** When it wants to be woken; Infinity if only something that happens can cause more. */
  readonly wakeAt: Millis;
  wake(now: Millis): void;
}

/** Timers ring on a grid like this. */
const grainMs = 1;
/** The most datagrams that one party may send in one instant. A party that sends more would never stop. */
const turnDatagramsMax = 100_000;

export interface Host {
  readonly name: string;
  /** The host's address as others see it now. */
  address: Address;
  party: Party | null;
  /** Sees what the host sends. */
  onSend: (datagram: Datagram) => void;
  /** Sees what arrives, before the party does. */
  onArrive: (bytes: Uint8Array, from: Address) => void;
}

export class Net {
  readonly queue = new EventQueue();
  readonly prng: Prng;
  /** Number of datagrams sent to an address that no host has, or no longer has. */
  undeliverable = 0;
  readonly #hosts: Host[] = [];
  readonly #paths = new Map<string, Path>();
  readonly #alarms = new Map<Host, Event>();

  constructor(seed: number) {
    this.prng = new Prng(seed);
  }

  get now(): Millis {
    return this.queue.now;
  }

  host(name: string): Host {
    const address = { host: `10.0.0.${this.#hosts.length + 1}`, port: 4000 };
    const host: Host = { name, address, party: null, onSend: () => {}, onArrive: () => {} };
    this.#hosts.push(host);
    return host;
  }

  /**
   * Sets the conditions of both paths between two hosts. Conditions that are not given are those of a clear
   * path.
   */
  join(
    a: Host,
    b: Host,
    there: Partial<Conditions>,
    back: Partial<Conditions> = there,
  ): { readonly there: Path; readonly back: Path } {
    const pair = { there: this.#path(a, b), back: this.#path(b, a) };
    pair.there.conditions = { ...clear, ...there };
    pair.back.conditions = { ...clear, ...back };
    return pair;
  }

  /** What `from` sends to `to` takes this path, which others may share. */
  route(from: Host, to: Host, path: Path): void {
    this.#paths.set(`${from.name} ${to.name}`, path);
  }

  /** From now on the host has this address. */
  rebind(host: Host, address: Partial<Address>): void {
    host.address = { ...host.address, ...address };
  }

  /**
   * Delivers a datagram immediately, from any source address, as an attacker who can write to the wire could.
   */
  inject(bytes: Uint8Array, from: Address, to: Host): void {
    this.#arrive(to.address, bytes, from);
  }

  /**
   * To be called after something has been asked of the host's party: sends what it has to send, and wakes it
   * when it wants to be woken.
   */
  turn(host: Host): void {
    const { party } = host;
    if (party === null) return;
    for (let sent = 0;; sent++) {
      assert(sent < turnDatagramsMax, `Cannot go on: ${host.name} sends without end`);
      const datagram = party.take(this.now);
      if (datagram === null) break;
      this.#send(host, datagram);
    }
    this.queue.cancel(this.#alarms.get(host) ?? null);
    if (party.wakeAt === Infinity) return;
    const due = Math.max(Math.ceil(party.wakeAt / grainMs) * grainMs, this.now);
    const ring = (): void => {
      if (host.party !== party) return;
      party.wake(this.now);
      this.turn(host);
    };
    this.#alarms.set(host, this.queue.at(due, ring));
  }

  /** Runs until `until`, or until `done` returns true after an event. */
  run(until: Millis, done: () => boolean = () => false): boolean {
    for (;;) {
      if (done()) return true;
      if (this.queue.step(until)) continue;
      this.queue.now = Math.max(this.queue.now, until);
      return done();
    }
  }

  #send(from: Host, datagram: Datagram): void {
    from.onSend(datagram);
    const { address } = from;
    const to = { host: datagram.host, port: datagram.port };
    const receiver = this.#at(to);
    if (receiver === null) return void this.undeliverable++;
    this.#path(from, receiver).send(datagram.bytes, (bytes) => this.#arrive(to, bytes, address));
  }

  #arrive(to: Address, bytes: Uint8Array, from: Address): void {
    const host = this.#at(to);
    if (host === null || host.party === null) return void this.undeliverable++;
    host.onArrive(bytes, from);
    host.party.receive(bytes, from, this.now);
    this.turn(host);
  }

  #at({ host, port }: Address): Host | null {
    return this.#hosts.find(({ address }) => address.host === host && address.port === port) ?? null;
  }

  #path(from: Host, to: Host): Path {
    const key = `${from.name} ${to.name}`;
    const path = this.#paths.get(key) ?? new Path(this.queue, this.prng.split(key), clear);
    this.#paths.set(key, path);
    return path;
  }
}
