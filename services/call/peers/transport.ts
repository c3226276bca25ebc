/** How the services of a node reach those of other nodes, and the messages that they exchange. */
import type { ErrorCode, ErrorDetails } from "../../../core/errors.ts";
import type { GroupId, NodeId } from "../../../core/ids.ts";

/** The edge implements this over the encrypted links. */
export interface PeerTransport {
  /**
   * Sends a request and yields its replies, in order and with flow control. Throws `unreachable`, with the outcome `none`
   * if the request has certainly not arrived. The signal cancels the request at both nodes. `isLongLived`: there may be
   * many such requests, so little is buffered for each.
   */
  send(
    node: NodeId,
    request: Uint8Array,
    signal: AbortSignal,
    isLongLived: boolean,
  ): AsyncIterable<Uint8Array>;
  serve(handler: (request: Uint8Array, signal: AbortSignal) => AsyncIterable<Uint8Array>): void;
  nearestFirst(nodes: readonly NodeId[]): readonly NodeId[];
}

export const protocolVersion = 1;

export type PeerRequest =
  | { readonly kind: "ping" }
  | {
    readonly kind: "call";
    readonly name: string;
    readonly args: unknown;
    /** A node that lags in one of these refuses the call. 3731bca9 omits them. */
    readonly groups?: readonly GroupId[];
    readonly timeoutMs?: number;
  }
  | {
    readonly kind: "open";
    readonly name: string;
    readonly args: unknown;
    /** Unique in the cluster. */
    readonly stream: string;
    /** The stream ends if one of these groups has no quorum at the serving node. */
    readonly groups: readonly GroupId[];
  }
  | { readonly kind: "send"; readonly stream: string; readonly message: unknown };

/** A request gets one reply. A stream gets one when it is open, and then one for each item. An error is the last. */
export type PeerReply =
  | { readonly value: unknown }
  | { readonly error: { readonly code: ErrorCode; readonly message: string } & ErrorDetails };
