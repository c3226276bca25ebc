/** One request to another node with its replies, and what a call learns from them. */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import type { PhaseTimes } from "../../phases.ts";
import type { Trail } from "./trail.ts";
import type { PeerError } from "./transport.ts";

/** The request or its reply was lost. */
export class Broken extends CarillonError {}

/** The current attempt of a call. */
export interface Turn {
  stop: { abort(): void } | null;
  isOver: boolean;
  /** Those of the last reply. */
  phases: PhaseTimes | undefined;
}

export interface Exchange {
  readonly stop: AbortController;
  readonly alternatives: readonly NodeId[];
  readonly endsIfSilent: boolean;
  /** Called if the node is silent, unless that ends the exchange. */
  readonly onSilent?: () => void;
  readonly isLongLived: boolean;
  readonly isBulk?: boolean | undefined;
  readonly turn?: Turn;
  readonly trail?: Trail | undefined;
}

/** Reads to the end, which follows the reply immediately, so that the request need not be cancelled. */
export async function single(replies: AsyncIterable<unknown>): Promise<unknown> {
  let value: unknown;
  for await (value of replies);
  return value;
}

export function errorOfPeer(error: PeerError): CarillonError {
  return new CarillonError(error.code, error.message, error);
}

/** For a request that may have arrived. */
export function noReply(): Broken {
  return new Broken("unreachable", "it sent no reply", { outcome: "unknown" });
}
