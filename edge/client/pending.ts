/** What the scheduler records about a call until it has ended. */
import { CarillonError } from "../../core/errors.ts";
import { withOutcome } from "../../services/call/effects.ts";
import { resendsOf, type Sent } from "../../services/call/idempotency/resends.ts";
import type { Attempts } from "./attempts.ts";
import type { Operation } from "./call.ts";
import type { InContext } from "./context.ts";
import type { Document } from "./items.ts";
import type { Lane } from "./lanes.ts";
import type { Node } from "./nodes.ts";
import type { Pipeline } from "./pipelines.ts";
import type { Shard } from "./routes.ts";

/** The least interval of the scheduler's timer, and how long the error for refused calls is reused. */
export const pollMs = 10;

/** The calls of a batch. One that has ended or moved on is replaced by null. */
export interface Batch {
  readonly node: Node;
  readonly calls: (Pending | null)[];
  readonly controller: AbortController;
  readonly sent: Sent;
  open: number;
  /** Some call no longer waits for its result, so the response may take long to end. */
  isAbandoned: boolean;
  isDraining: boolean;
}

export interface Pending {
  readonly operation: Operation<unknown>;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
  readonly lane: Lane<Pending>;
  /** Set for a waiting call that has to be sent alone, from its caller's context. */
  inContext: InContext | null;
  readonly shard: Shard | undefined;
  /** Null for a read, and if the client does not route. */
  readonly pipeline: Pipeline<Pending> | null;
  /** Where its first attempt goes. Null until it is ready to be sent. */
  node: Node | null;
  readonly timeoutMs: number;
  readonly endsAt: number;
  /** A call that is sent `alone` has its own timer, and listens to its signal itself. One that is `behind` waits in its pipeline. */
  state: "waiting" | "ready" | "behind" | "held" | "batched" | "paused" | "alone" | "ended";
  /** When it ends its wait, hold or pause, or its batch has had enough time. */
  dueAt: number;
  sentAt: number;
  hasSlot: boolean;
  /** Null until an attempt has failed, or it is sent alone. */
  attempts: Attempts | null;
  batch: Batch | null;
  index: number;
  onAbort: (() => void) | null;
}

export function canFailOver({ writes, settings }: Operation<unknown>): boolean {
  return !writes || settings.idempotencyKey !== undefined;
}

export function isKeyed({ operation }: Pending): boolean {
  return operation.settings.idempotencyKey !== undefined;
}

/** See `Resends.token`. */
export function resendOf({ attempts, operation }: Pending): string | undefined {
  return (attempts?.resends ?? resendsOf(operation.settings))?.token;
}

/**
 * Whether it may share a batch with resends. That has one token for all calls, in a header. It must not mark a first
 * attempt, and has no room for the proofs of many calls.
 */
export function joinsResends(call: Pending): boolean {
  return !isKeyed(call) || resendOf(call)?.includes(",") === false;
}

/** The error for a result that cannot be parsed. */
export function unreadable({ writes }: Operation<unknown>, error: unknown): unknown {
  return writes && error instanceof CarillonError ? withOutcome(error, "unknown") : error;
}

/** For a call that ends without a result. */
export function outcomeOf({ operation, state, attempts }: Pending): "unknown" | "none" {
  return operation.writes && state === "batched" || attempts?.mayHaveApplied === true ? "unknown" : "none";
}

/** A short wait is not subtracted, because a node serves calls with the same timeout with one timer. */
export function leftMs({ timeoutMs, endsAt }: Pick<Pending, "timeoutMs" | "endsAt">, now: number): number {
  const left = endsAt - now;
  return timeoutMs - left < Math.max(pollMs, timeoutMs / 16) ? timeoutMs : Math.max(1, Math.floor(left));
}

export function itemOf(
  { item, settings }: Operation<unknown>,
  timeoutMs: number,
  defaultMs: number,
): Document {
  const { strict, idempotencyKey } = settings;
  if (strict === true) item!.strict = true;
  if (idempotencyKey !== undefined) item!.idempotencyKey = idempotencyKey;
  return timeoutMs === defaultMs ? item! : { ...item, timeout: timeoutMs / 1_000 };
}
