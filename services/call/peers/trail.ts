/** Tells a protocol adapter which other node has served its call. The adapter passes a `Trail` in the call's options. */
import type { NodeId } from "../../../core/ids.ts";
import type { Version } from "../../api.ts";

const key: unique symbol = Symbol("trail");

interface Carrier {
  [key]?: Trail;
}

export interface Trail {
  /** Set by a node that has no token: what its client has sent as one, or "". The serving node checks it. */
  uncheckedToken?: string;
  /** Undefined unless another node has responded. */
  servedBy?: NodeId | undefined;
  /** What that node had applied when it responded. */
  position?: Version | undefined;
  /** Resolves when the attempt to open a stream at another node has ended. */
  opening?: Promise<unknown>;
  /** The serving node must not refuse the call for its load. A stream sets this once it is open, so that it can continue. */
  isExempt?: boolean;
}

/** Attaches the trail to `options` and returns them. It survives an object spread. */
export function withTrail<T extends object>(options: T, trail: Trail | undefined): T {
  if (trail !== undefined) (options as Carrier)[key] = trail;
  return options;
}

/** A new one if the caller has attached none. */
export function trailOf(options: object | null | undefined): Trail {
  return (options as Carrier | null | undefined)?.[key] ?? {};
}
