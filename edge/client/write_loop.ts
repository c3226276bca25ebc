/**
 * Moves a client that awaits one write after another to its group's coordinator, and back when it stops. The nodes allow
 * that only to a group's main writer, so other clients stay spread (docs/design/calls.md).
 */
import { loopRequest, loopWrites } from "../formats/hints.ts";
import type { Operation } from "./call.ts";
import { isLocal, type Node, type Nodes, preferred } from "./nodes.ts";

/** The client returns if no hint has confirmed its loop for this long. */
const staysMs = 2_000;
/** A hint costs both sides more than the rest of the headers, so the client does not ask for this long after one. */
const pauseMs = 250;
/** The coordinator saves a fraction of a millisecond, which is nothing to a loop with longer gaps or slower writes. */
const gapMsMax = 2;
const writeMsMax = 10;

export class WriteLoop {
  readonly #nodes: Nodes;
  /** The writes since the client last had concurrent calls, or a gap. */
  #writes = 0;
  #id = 0;
  #isDue = false;
  #askedAt = -Infinity;
  /** From the last hint, until the client has followed it. */
  #coordinator: string | null = null;
  #hintedAt = -Infinity;
  #writtenAt = 0;
  /** Its `local` reads show its own writes only while it stays at one node. */
  readsLocally = false;

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
  }

  /** Before the call is routed. `isAlone`: the client has no other, and no stream, which would stay behind. */
  onCall({ writes, item }: Operation<unknown>, isAlone: boolean, now: number): void {
    this.readsLocally ||= (item?.consistency ?? "linearizable") !== "linearizable";
    if (!isAlone || this.readsLocally || now > this.#writtenAt + gapMsMax) this.#writes = 0;
    this.#isDue = writes && ++this.#writes % loopWrites === 0;
    if (this.#isDue) {
      // A slow writer begins a new loop each time, which no node confirms.
      if (now - this.#askedAt > loopWrites * writeMsMax) this.#writes = loopWrites;
      this.#askedAt = now;
      this.#isDue = now >= this.#hintedAt + pauseMs;
    }
    const isHinted = now < this.#hintedAt + staysMs;
    if (isHinted && writes && this.#writes > loopWrites && this.#coordinator !== null) this.#follow();
    const nodes = this.#nodes;
    if (nodes.followed !== nodes.current || isHinted) return;
    // A read without an item may be the first `local` one. For those, the other replicas need time to apply the last write.
    const mayBeLocal = this.readsLocally || !writes && item === null;
    if (mayBeLocal && (!isAlone || now < this.#writtenAt + staysMs)) return;
    this.#use(preferred(nodes.neighbours()) ?? nodes.current);
    nodes.followed = null;
  }

  /** When a write has ended. */
  onWritten(): void {
    this.#writtenAt = this.#nodes.platform.clock.mono();
  }

  onRequest(path: string): void {
    this.readsLocally ||= /[?&](consistency=(local|session)|local=)/.test(path);
  }

  /** The value of `Carillon-Hints` if the next request should ask for the coordinator, and otherwise null. */
  ask(): string | null {
    if (!this.#isDue) return null;
    this.#isDue = false;
    // A node compares only the requests of one loop.
    if (this.#writes === loopWrites) this.#id = this.#nodes.platform.entropy();
    return loopRequest + this.#id;
  }

  /** A node has named the coordinator, in its response to a write. */
  onHint(coordinator: string, now: number): void {
    this.#coordinator = coordinator;
    this.#hintedAt = now;
  }

  /** Only with a write: a `local` read could reach the coordinator before it has applied the last one. */
  #follow(): void {
    const nodes = this.#nodes;
    const node = nodes.neighbours().find(({ name }) => name === this.#coordinator);
    this.#coordinator = null;
    if (node === undefined || node !== nodes.current && isFarther(node, nodes.current)) return;
    this.#use(node);
    nodes.followed = node;
  }

  #use(node: Node): void {
    if (node === this.#nodes.current) return;
    this.#nodes.use(node);
    // It has not responded since its last probe.
    node.isResponsive = false;
  }
}

function isFarther(node: Node, other: Node): boolean {
  return node.rank > other.rank || isLocal(new URL(other.url)) && !isLocal(new URL(node.url));
}
