/**
 * A channel: a reliable, ordered, two-way byte stream to an authenticated peer. Unlike messages, its bytes are never
 * dropped; instead the channel closes. Forwarded requests use it (`edge/network/forwarding`).
 */
import { metaId } from "../../../core/topology.ts";

/** The lane that the configuration group would have if it did not share lane 0. */
export const channelLane: number = metaId * 2;

export interface Channel {
  /** The bytes are retained without a copy. False: the caller should pause until `onDrain`. */
  write(bytes: Uint8Array): boolean;
  close(): void;
}

export interface ChannelListener {
  /** The receiver may keep the bytes. Throwing DecodeError closes the channel. */
  onBytes(bytes: Uint8Array): void;
  onDrain(): void;
  /** Called exactly once, also after `close`. Bytes in flight may or may not have arrived. */
  onClose(): void;
}

/** Called for every new channel, whichever node has opened it. */
export type AcceptChannel = (channel: Channel) => ChannelListener;
