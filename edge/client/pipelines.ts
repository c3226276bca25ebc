/**
 * Keeps a write from overtaking an earlier one to the same key or log when their route changes. A program need not await
 * each write, and the new route is the shorter one.
 *
 * Keeping the old route until no write is in flight would be simpler, but the route of a busy log would then never change.
 */
import type { Node } from "./nodes.ts";

/** The writes to one key or log that have not ended. */
export interface Pipeline<T> {
  readonly name: string;
  /** That of the first, in whose backlog it may still wait. */
  readonly lane: string;
  calls: number;
  /** How many have been sent, and where. Null if later ones need not wait for them. */
  sent: number;
  node: Node | null;
  /** Those for another node, oldest first. */
  behind: T[];
}

export class Pipelines<T> {
  readonly #named = new Map<string, Pipeline<T>>();

  /** Counts a write until `leave`. */
  enter(name: string, lane: string): Pipeline<T> {
    let pipeline = this.#named.get(name);
    if (pipeline === undefined) {
      this.#named.set(name, pipeline = { name, lane, calls: 0, sent: 0, node: null, behind: [] });
    }
    pipeline.calls++;
    return pipeline;
  }

  /** Whether the write may be sent to the node now. If not, it waits for `release`. */
  admits(pipeline: Pipeline<T>, call: T, node: Node): boolean {
    if (pipeline.node !== null && (pipeline.node !== node || pipeline.behind.length > 0)) {
      pipeline.behind.push(call);
      return false;
    }
    pipeline.node = node;
    pipeline.sent++;
    return true;
  }

  /** Returns whether it was the last one that others had to wait for. */
  leave(pipeline: Pipeline<T>, wasSent: boolean): boolean {
    if (--pipeline.calls > 0) return wasSent && --pipeline.sent === 0;
    this.#named.delete(pipeline.name);
    return false;
  }

  /** Returns the writes that have waited. */
  release(pipeline: Pipeline<T>): T[] {
    pipeline.node = null;
    return pipeline.behind.splice(0);
  }
}
