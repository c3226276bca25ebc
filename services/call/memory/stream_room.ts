/**
 * A stream's part of the node's memory for streams (docs/design/store.md#what-streams-hold). The stream's signal identifies
 * it, so that it reaches the source through every layer. A stream of an embedding program has none.
 */

/** Sources need not reserve memory for an item of up to this size. */
export const unreservedBytes: number = 4 << 10;

export interface StreamRoom {
  /** Whether streams together hold more than they should. */
  readonly isShort: boolean;
  /** Null unless streams have read enough for this tick. For a source that learns a size only by reading. */
  readonly nextTick: Promise<void> | null;
  /**
   * Reserves memory for what the source is about to keep, in place of the last reservation. Returns null if it may. Otherwise
   * it must keep nothing, and ask again after the promise, which resolves once the memory is reserved or the stream has ended.
   */
  reserve(bytes: number): Promise<void> | null;
  /** Whether an item that has been read already may be held without a reservation. */
  fits(item: object, bytes: number): boolean;
  /** Counts an item in place of its reservation, until the returned function is called. One that streams share counts once. */
  hold(item: object, bytes: number): () => void;
  /** Sets the bytes that are queued for the client, besides the held items. `spent` of the reservation have become part of them. */
  count(queued: number, spent?: number): void;
}

const rooms = new WeakMap<AbortSignal, StreamRoom>();

export function setRoom(signal: AbortSignal, room: StreamRoom | undefined): void {
  if (room !== undefined) rooms.set(signal, room);
}

export function roomOf(signal: AbortSignal | undefined): StreamRoom | undefined {
  return signal && rooms.get(signal);
}

/** For a page whose size only reading it shows. If there is no room for it, it is discarded, and read again once there is. */
export function readWithin<T>(
  room: Pick<StreamRoom, "reserve"> | undefined,
  read: () => Promise<T>,
  bytesOf: (page: T) => number,
): Promise<T> {
  if (room === undefined) return read();
  const again = (): Promise<T> => read().then((page) => room.reserve(bytesOf(page))?.then(again) ?? page);
  return again();
}

export function valueBytesOf(items: readonly { bytes(): Uint8Array }[]): number {
  let bytes = 0;
  for (const item of items) bytes += item.bytes().byteLength;
  return bytes;
}
