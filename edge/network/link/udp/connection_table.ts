/**
 * The connection table of an endpoint, indexed by id and by peer. Replaced and closed connections stay in it
 * for a while.
 */
import type { Millis, NodeId } from "../../../../core/ids.ts";
import type { Connection, ConnectionEvents } from "./connection.ts";
import type { Agreement } from "./handshake.ts";

/** Receives what comes over a connection. */
export type ConnectionListener = Pick<ConnectionEvents, "onStream" | "onDatagram" | "onWritable">;

export const noListener: ConnectionListener = {
  onStream: () => {},
  onDatagram: () => {},
  onWritable: () => {},
};

export interface ConnectionEntry {
  readonly agreement: Agreement;
  readonly connection: Connection;
  listener: ConnectionListener;
  /** When it is closed, because another connection has replaced it. */
  retireAt: Millis;
  /** When it is removed. Until then it responds to the peer's packets with a CLOSE. */
  forgetAt: Millis;
}

/** Maximum replaced and closed connections kept per peer; never reached in normal operation. */
const oldPerPeerMax = 4;

export class ConnectionTable {
  readonly #held = new Map<string, ConnectionEntry>();
  /** The same connections in round-robin order. */
  readonly #roundRobin = new Set<ConnectionEntry>();

  get size(): number {
    return this.#held.size;
  }

  /** All connections, least recently served first. */
  all(): Iterable<ConnectionEntry> {
    return this.#roundRobin;
  }

  of(peer: NodeId): ConnectionEntry[] {
    return [...this.#held.values()].filter(({ agreement }) => agreement.peer === peer);
  }

  /** The connection whose id begins at `at` in `bytes`. */
  find(bytes: Uint8Array, at: number): ConnectionEntry | null {
    return this.#held.get(textOf(bytes, at)) ?? null;
  }

  /** Evicts the peer's oldest connections if there are too many, but never `current`. */
  add(held: ConnectionEntry, current: ConnectionEntry | null): void {
    this.#held.set(textOf(held.agreement.connectionId), held);
    this.#roundRobin.add(held);
    const old = this.of(held.agreement.peer).filter((other) => other !== held && other !== current);
    for (const oldest of old.slice(0, Math.max(0, old.length - oldPerPeerMax))) this.forget(oldest);
  }

  forget(held: ConnectionEntry): void {
    this.#held.delete(textOf(held.agreement.connectionId));
    this.#roundRobin.delete(held);
  }

  /** Moves a connection that has been served to the back of the round-robin order. */
  toBack(held: ConnectionEntry): void {
    if (this.#roundRobin.delete(held)) this.#roundRobin.add(held);
  }
}

/** Ids are 8 random bytes, so collisions are negligible. */
function textOf(id: Uint8Array, at = 0): string {
  return String.fromCharCode(
    id[at]!,
    id[at + 1]!,
    id[at + 2]!,
    id[at + 3]!,
    id[at + 4]!,
    id[at + 5]!,
    id[at + 6]!,
    id[at + 7]!,
  );
}
