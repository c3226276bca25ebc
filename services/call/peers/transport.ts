/** How the services of a node reach those of other nodes, and the messages that they exchange. */
import type { ErrorCode, ErrorDetails } from "../../../core/errors.ts";
import type { GroupId, NodeId, Stamp } from "../../../core/ids.ts";
import type { Version } from "../../api.ts";
import type { PhaseTimes } from "../../phases.ts";
import type { Holder } from "./trail.ts";

/** The edge implements this over the encrypted links. */
export interface PeerTransport {
  /**
   * Sends a request and yields its replies, in order and with flow control. Throws `unreachable`, with the outcome `none`
   * if the request has certainly not arrived. The signal cancels the request at both nodes. `isLongLived`: there may be
   * many such requests, so little is buffered for each. `isBulk`: it may overtake other requests, and be overtaken.
   */
  send(
    node: NodeId,
    request: Uint8Array,
    signal: AbortSignal,
    isLongLived: boolean,
    isBulk?: boolean,
  ): AsyncIterable<Uint8Array>;
  serve(handler: (request: Uint8Array, signal: AbortSignal) => AsyncIterable<Uint8Array>): void;
  nearestFirst(nodes: readonly NodeId[]): readonly NodeId[];
  /**
   * Admission control for a request of this size that serves a client of another node. Returns a function that ends the
   * request. Throws `overloaded`. Default: no limit.
   */
  admit?(load: Load, bytes: number, holder?: Holder): () => void;
  /** Throws `unauthenticated` unless the bearer may do everything here. See `Trail.uncheckedToken`. Default: anybody may. */
  checkToken?(token: string): void;
}

/**
 * `waiting` is a long poll. Like `streaming`, it needs memory but little CPU time. `exempt` is a renewal, or a stream that
 * continues. They must not be refused, and the requesting node has bounded their number.
 */
export type Load = "working" | "waiting" | "streaming" | "exempt";

export const protocolVersion = 1;

/** Of a bundle, and of one of its replies. More would delay other requests. A single call or result may exceed it. */
export const bundleBytesMax: number = 64 << 10;

/** What a call has besides its arguments. */
export interface CallHead {
  readonly name: string;
  /** A node that lags in one of these refuses the call. */
  readonly groups?: readonly GroupId[];
  readonly timeoutMs?: number | undefined;
  /** Present if the request is subject to admission control. */
  readonly load?: Load | undefined;
  /** See `Trail.uncheckedToken`. */
  readonly token?: string | undefined;
  /** Only of a long poll. */
  readonly holder?: Holder | undefined;
  /** Asks for `phases` in the reply. */
  readonly timed?: true | undefined;
  /** It serves a node or a restore, so it may use closed data. */
  readonly own?: true | undefined;
  /** See `Resends.token`. */
  readonly resend?: string;
  /** See `beganOf`. */
  readonly began?: number | undefined;
  /** Only of an application's write; see deadline.ts. */
  readonly deadline?: Stamp | undefined;
}

/** Consecutive calls of a bundle that differ only in their arguments. */
export interface CallRun {
  readonly head: CallHead;
  readonly args: readonly unknown[];
}

export type PeerRequest =
  /** With `behind`, the reply lists the groups in which the node has yet to catch up. */
  | { readonly kind: "ping"; readonly behind?: true }
  | { readonly kind: "call"; readonly args: unknown } & CallHead
  /** A bundle. The value of each reply is a list of `BundledReply`. */
  | { readonly kind: "calls"; readonly runs: readonly CallRun[] }
  | {
    readonly kind: "open";
    readonly name: string;
    readonly args: unknown;
    /** Unique in the cluster. */
    readonly stream: string;
    /** The stream ends if one of these groups has no quorum at the serving node. */
    readonly groups: readonly GroupId[];
    readonly load?: Load;
    readonly holder?: Holder | undefined;
    readonly token?: string | undefined;
    readonly own?: true;
  }
  | { readonly kind: "send"; readonly stream: string; readonly message: unknown };

/** A request gets one reply. A stream gets one when it is open, and then one for each item. An error is the last. */
export type PeerReply =
  & ({ readonly value: unknown } | { readonly error: PeerError })
  & {
    /** What the serving node has applied. Only in the first reply to a request with a `load`, and in those to a bundle. */
    readonly position?: Version | undefined;
    /** What the call has waited for at the serving node. */
    readonly phases?: PhaseTimes | undefined;
  };

/** `index`: that of the call in its bundle. */
export type BundledReply = PeerReply & { readonly index: number };

export type PeerError = { readonly code: ErrorCode; readonly message: string } & ErrorDetails;
