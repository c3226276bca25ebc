/**
 * Monitors the clients of all streams in this process, and cuts off those that read nothing for too long. The bytes
 * queued for all clients together are limited too, since thousands of streams may never be read. Above that limit,
 * stalled clients are cut off, the longest stalled first.
 */

/** The client of one stream. */
export interface Reader {
  /** Bytes queued for it. */
  queued(): number;
  /** Since when it has read nothing although data was waiting; Infinity while it reads. */
  readonly stalledSince: number;
  /** How long it may read nothing before it is cut off. */
  readonly stallMs: number;
  /** Ends the stream, if it has not ended yet, with an error after what is queued. */
  cut(): void;
  /** Ends the stream immediately, without a problem document, and frees the queue. */
  drop(): void;
}

/** Maximum bytes queued for all clients together. */
export const queuedBytesMax: number = 64 << 20;
/** Each stream queues an equal share of half of that, within these bounds. */
const shareMin = 4 << 10;
const shareMax = 64 << 10;
const pollMs = 250;

const readers = new Set<Reader>();
let limitBytes = queuedBytesMax;
let pollTimer: ReturnType<typeof setInterval> | undefined;

/** Sets the limit, which the nodes of a process share like their memory. */
export function limitQueues(bytes: number): void {
  limitBytes = bytes;
}

/** How many bytes a stream that begins now should queue before it waits for its client. */
export function queueShare(): number {
  return Math.max(shareMin, Math.min(shareMax, Math.floor(limitBytes / 2 / (readers.size + 1))));
}

/** Watches a client until the returned function is called. */
export function watchOver(reader: Reader): () => void {
  readers.add(reader);
  pollTimer ??= setInterval(poll, pollMs);
  return () => {
    readers.delete(reader);
    if (readers.size > 0) return;
    clearInterval(pollTimer);
    pollTimer = undefined;
  };
}

function poll(): void {
  const now = performance.now();
  let queued = 0;
  for (const reader of readers) {
    if (now - reader.stalledSince >= reader.stallMs) reader.cut();
    queued += reader.queued();
  }
  if (queued <= limitBytes) return;
  const stalled = [...readers].filter(({ stalledSince }) => stalledSince < Infinity).sort((a, b) =>
    a.stalledSince - b.stalledSince
  );
  for (const reader of stalled) {
    if (queued <= limitBytes) return;
    queued -= reader.queued();
    reader.drop();
  }
}
