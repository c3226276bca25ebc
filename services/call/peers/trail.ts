/** Tells a protocol adapter which other node has served its call. The adapter passes a `Trail` in the call's options. */
import type { NodeId } from "../../../core/ids.ts";
import type { Version } from "../../api.ts";

const key: unique symbol = Symbol("trail");

interface Carrier {
  [key]?: Trail;
}

/** On whose account a node counts what a call holds, such as a stream. */
export interface Holder {
  /** Unique among all holders. */
  readonly id: string;
  readonly credential: string;
  /** Of a JWT. The subjects of one tenant are one holder. */
  readonly subject?: string | undefined;
}

export interface Trail {
  /** Passed on with streams and long polls. Absent for a caller without a credential. */
  holder?: Holder | undefined;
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
