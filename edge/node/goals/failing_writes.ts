/** Reports a node at which all writes fail, or would fail if a client tried (docs/design/placement.md#failing-writes). */
import { CarillonError, type ErrorCode } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import { partsOf, statementOf } from "../../../core/reasons.ts";
import type { NodeView } from "../../../core/view.ts";
import type { Context } from "../../../services/call/context.ts";
import { failingMs, type WriteOutcomes, writeOutcomesOf } from "../../../services/call/write_outcomes.ts";
import { stallCheck } from "../../access/stall_check.ts";
import type { UnmetReason } from "../../cluster/document/unmet.ts";

const reconnect = "start or reconnect the nodes that are down";
const inspect = "check its disk and its standard error, and restart it if they show no cause";

/** By the kind or else the code of an error. */
const remedies: Readonly<Partial<Record<ErrorCode | "checkpoint-due", string>>> = {
  "checkpoint-due":
    "its journal shrinks once most replicas have written checkpoints: start those that are down, and check their disks and standard error",
  "overloaded": "check that its disk keeps up, and reduce the load",
  "disk-full": "free space on that disk",
  "too-large": "give that node more memory (node.memoryMb), or delete data",
  "joining":
    'let the start or restore finish; during an upgrade, run "carillon upgrade finish" at a node of the older release, or stop all nodes and upgrade them together',
  "no-quorum": reconnect,
  "unreachable": reconnect,
  "timeout": `${reconnect}; if none is, ${inspect}`,
};

export interface WriteSources {
  readonly context: Context;
  /** Includes the configuration group. */
  readonly view: () => NodeView;
  /** The error with which the node refuses new commands now. */
  readonly backpressure: () => CarillonError | null;
  readonly admissions: WriteOutcomes;
}

export class FailingWrites {
  readonly #sources: WriteSources;
  #refusing: { readonly since: Millis; readonly error: CarillonError } | null = null;

  constructor(sources: WriteSources) {
    const { context, view } = this.#sources = sources;
    writeOutcomesOf(context).isStalled = stallCheck(context, view);
  }

  /** Call this several times a second, because backpressure comes and goes under load. */
  poll(): void {
    const { context: { mono, upgraded }, backpressure } = this.#sources;
    const error = backpressure() ?? (upgraded.mayUseBase ? null : upgraded.belowBase("write"));
    this.#refusing = error && { since: this.#refusing?.since ?? mono(), error };
  }

  /** `self`: this node's name. */
  goals(self: string): UnmetReason[] {
    const { context, admissions: { failing: refusals } } = this.#sources;
    const now = context.mono();
    if (this.#refusing !== null && now - this.#refusing.since >= failingMs) {
      const { since, error } = this.#refusing;
      return [goal(self, `${self} refuses all writes`, error, now - since)];
    }
    const failures = refusals ?? writeOutcomesOf(context).failing;
    if (failures === null) return [];
    const { count, firstAt, last } = failures;
    const state = `the last ${count} ${refusals === null ? "writes" : "requests"} at ${self} have all failed`;
    return [goal(self, state, last, now - firstAt)];
  }
}

function goal(self: string, state: string, thrown: unknown, ageMs: Millis): UnmetReason {
  const error = thrown instanceof CarillonError
    ? thrown
    : new CarillonError("internal", "Cannot write: an unexpected exception was thrown");
  const { kind = error.code, next } = partsOf(error);
  // Callers that may read no data see the goal, so it has neither the action nor the quoted keys and logs.
  const redacted = statementOf(error).replace(/"(?:[^"\\]|\\.)*"/g, '"…"');
  const { text: cause } = partsOf(new CarillonError(error.code, redacted));
  return {
    kind: "writes-failing",
    subject: self,
    text: `${state} (${error.code}): ${cause}`,
    outlook: remedies[kind as ErrorCode] ?? remedies[error.code] ?? inspect,
    needsOperator: true,
    ...next !== undefined && { next },
    ageMs,
  };
}
