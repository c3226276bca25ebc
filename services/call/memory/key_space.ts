/**
 * Refuses growth while some replica has no memory for it. The proposer does this before ordering: budgets differ
 * between nodes, so replicas that refused a command themselves would diverge.
 */
import type { Growth, Shortfall, StateKind } from "../../../core/advisory.ts";
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { StateBytes } from "../../api/status.ts";
import type { StreamRoom } from "./stream_room.ts";

export interface FullIndex extends Shortfall {
  /** The node's name. */
  readonly node: string;
}

export interface KeySpace {
  /** Whether any node refuses any growth. While none does, callers skip all other checks. */
  readonly isShort: boolean;
  /** Null if all replicas of the group have room for it. Default: `entries`. */
  fullIndexOf(group: GroupId, growth?: Growth): FullIndex | null;
  /** Reserves room for a command that this node proposes. Returns the function that releases it; null if it has to wait. */
  reserveParked(bytes: number): (() => void) | null;
  /** Calls `admit` once that room is reserved. Returns a function that ends the wait; null if too many wait. */
  awaitParked(claim: ParkedClaim, admit: (release: () => void) => void): (() => void) | null;
  /** Describes that room, for a refusal. */
  parkedFull(): FullIndex;
  /** The room of a stream that another node reads, until the signal aborts. */
  streamRoom?(signal: AbortSignal): StreamRoom | undefined;
}

export interface ParkedClaim {
  /** The command's memory while it is parked, and while it waits for that. */
  readonly bytes: number;
  readonly waitingBytes: number;
  readonly timeoutMs: number;
}

export const unlimitedKeys: KeySpace = {
  isShort: false,
  fullIndexOf: () => null,
  reserveParked: () => () => {},
  awaitParked: () => null,
  parkedFull: () => ({ growth: "parked", kind: "parked", limitBytes: Infinity, node: "" }),
};

/** These divide one share of the budget among them. */
const sharingKinds = ["keys", "deadlines", "logs", "catalog", "queues", "ranges"] as const;

export function sharedBytes(state: StateBytes): number {
  return sharingKinds.reduce((sum, kind) => sum + state[kind], 0);
}

/** The kind that takes most of that share, among those that deletions free. */
export function largestKind(state: StateBytes): StateKind {
  return sharingKinds.reduce((largest, kind) =>
    kind !== "ranges" && state[kind] > state[largest] ? kind : largest
  );
}

/** What each kind of state is called, and how to free it. */
export const stateTexts: Readonly<Record<StateKind, { readonly name: string; readonly remedy: string }>> = {
  keys: { name: "the key index", remedy: "delete keys" },
  deadlines: { name: "the index of TTLs", remedy: "delete keys or let them expire" },
  logs: { name: "the log index", remedy: "delete or trim logs" },
  catalog: { name: "the log catalog", remedy: "delete logs" },
  queues: { name: "the queue state", remedy: "finish jobs, forget consumers or delete their logs" },
  ranges: {
    name: "the table of key ranges",
    remedy: "keep further tenants under prefixes that are placed already",
  },
  parked: { name: "the backlog of parked commands", remedy: "wait until their groups have voted" },
  values: { name: "the in-memory data", remedy: "delete keys or trim logs" },
  idempotency: {
    name: "the idempotency table",
    remedy: "wait until its records expire",
  },
};

const refusedTexts: Readonly<Record<Growth, string>> = {
  entries: "new keys are refused, as are new logs, consumers and delays",
  extensions: "appends and new TTLs are refused",
  leases: "each consumer gets one job at a time",
  catalog: "new logs are refused in all groups",
  ranges: "new key ranges are refused",
  parked: "writes that wait for other groups are refused",
  values: "writes that add data are refused",
  records: "large transactions with an idempotency key are refused",
};

export function fullText({ node, growth, kind, limitBytes }: FullIndex): string {
  return `${stateTexts[kind].name} of node ${node} has used up its ${
    Math.round(limitBytes / 2 ** 20)
  } MiB of memory, so ${refusedTexts[growth]}`;
}

/** A sentence without a full stop. What cannot be undone comes last. */
export function remedyText({ kind }: Shortfall): string {
  const { remedy } = stateTexts[kind];
  return kind === "parked"
    ? "Try again later, or give that node more memory (node.memoryMb)"
    : `Give that node more memory (node.memoryMb), or ${remedy}`;
}

/** Leases and parked commands end without an operator, so their refusals may be retried. */
export function indexFull(action: string, full: FullIndex): CarillonError {
  const parts = { action, text: fullText(full), remark: `; nothing was written. ${remedyText(full)}` };
  const facts = { limit: full.limitBytes, fullNode: full.node, fullState: full.kind };
  return full.growth === "leases" || full.growth === "parked"
    ? errorFrom("overloaded", parts, { facts, retryable: true, retryAfterMs: 250 })
    : errorFrom("too-large", parts, { facts });
}
