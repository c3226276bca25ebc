/**
 * The operations that the services of one node run at another. Each is defined once, at module level, by the file that
 * calls it. Its name and the shape of its arguments are part of the protocol between nodes (docs/design/wire-format.md).
 */
import { assert } from "../../../core/assert.ts";
import type { CallOptions } from "../../api.ts";
import type { Context } from "../context.ts";

export interface PeerCall<Args, Result> {
  readonly name: string;
  /** `options` have the caller's timeout, and a signal that aborts when the caller leaves. */
  readonly run: (context: Context, args: Args, options: CallOptions) => Promise<Result>;
}

/** See `Peers.handle`. */
export type Handler<Args, Result> = (args: Args, options: CallOptions) => Result | Promise<Result>;

/** The serving side of an open stream. */
export interface Served<Item, Message> {
  readonly items: AsyncIterable<Item>;
  /** Receives what the reader passes to `PeerConnection.send`. */
  readonly receive?: (message: Message) => void;
}

export interface PeerStream<Args, Item, Message = never> {
  readonly name: string;
  /** The signal aborts when the stream ends, for any reason. If this throws, the next replica may be tried. */
  readonly open: (
    context: Context,
    args: Args,
    signal: AbortSignal,
  ) => Served<Item, Message> | Promise<Served<Item, Message>>;
}

const calls = new Map<string, PeerCall<never, unknown>>();
const streams = new Map<string, PeerStream<never, unknown, never>>();

export function peerCall<Args, Result>(
  name: string,
  run: PeerCall<Args, Result>["run"],
): PeerCall<Args, Result> {
  assert(!calls.has(name), `Cannot define the peer call ${name} twice`);
  calls.set(name, { name, run });
  return { name, run };
}

/**
 * A call that needs more of the node than its context, and so runs the handler that the node has registered with `Peers.handle`.
 * `otherwise` is the reply of a node without one. If it is omitted, the handler must be registered before the node serves.
 */
export function handledCall<Args, Result>(name: string, otherwise?: Result): PeerCall<Args, Result> {
  const call: PeerCall<Args, Result> = peerCall(name, ({ peers }, args, options) => {
    const handler = peers.handlerOf(call);
    if (handler !== undefined) return Promise.resolve(handler(args, options));
    if (otherwise === undefined) throw new Error(`Cannot run the peer call ${name}: it has no handler`);
    return Promise.resolve(otherwise);
  });
  return call;
}

export function peerStream<Args, Item, Message = never>(
  name: string,
  open: PeerStream<Args, Item, Message>["open"],
): PeerStream<Args, Item, Message> {
  assert(!streams.has(name), `Cannot define the peer stream ${name} twice`);
  streams.set(name, { name, open });
  return { name, open };
}

export function callNamed(name: string): PeerCall<never, unknown> | undefined {
  return calls.get(name);
}

export function streamNamed(name: string): PeerStream<never, unknown, never> | undefined {
  return streams.get(name);
}
