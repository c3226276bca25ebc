/** `watch`: a stream of snapshots of up to ten keys. Like Deno's own, it may skip states that last only briefly. */
import { isTemporary, policies } from "../../../../services/call/retry.ts";
import { readWithin, roomOf, valueBytesOf } from "../../../../services/call/memory/stream_room.ts";
import { type Platform, sleep } from "../../../util/timer.ts";
import type { Store } from "../position.ts";
import * as pb from "../protobuf.ts";
import { whenAvailable } from "../waiting.ts";
import { checkCount, storedKey } from "./keys.ts";
import { success, Watch, WatchOutput } from "./messages.ts";
import { type Found, isCompacted, readKey, snapshot } from "./read.ts";
import { entryMessage } from "./values.ts";

const denoWatchedMax = 10;
const restartMs = 50;

/** Yields messages, each after its length. */
export async function* watch(
  platform: Platform,
  store: Store,
  prefix: Uint8Array,
  body: Uint8Array,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  const keys = pb.decode(Watch, body).keys.map(({ key }) => storedKey(prefix, key, 23));
  checkCount(keys.length, denoWatchedMax, "keys in a watch");
  let sent: string | null = null;
  while (!signal.aborted) {
    try {
      for await (const found of snapshots(platform, store, keys, signal)) {
        const entries = found.map(({ entries: [entry] }) => entry);
        const versions = entries.map((entry) => entry?.version).join();
        if (versions === sent) {
          roomOf(signal)?.reserve(0);
          continue;
        }
        sent = versions;
        // Deno 2.9 shows a key that is reported as unchanged as deleted. Clients compare versionstamps anyway.
        const outputs = entries.map((entry) => ({
          changed: true,
          entry: entry && entryMessage(prefix, entry),
        }));
        const frame = pb.encode(WatchOutput, { status: success, keys: outputs }, 4);
        new DataView(frame.buffer, frame.byteOffset).setUint32(0, frame.length - 4, true);
        yield frame;
      }
    } catch (error) {
      // The client is slow, or a read has met an outage. A new snapshot replaces the changes that were missed.
      if (!isCompacted(error) && !isTemporary(error, policies.adapter)) throw error;
      await sleep(platform.clock, restartMs);
    }
  }
}

/** The current entries, and then all of them at the position of the latest change, so that a transaction shows whole. */
async function* snapshots(
  platform: Platform,
  store: Store,
  keys: readonly Uint8Array[],
  outer: AbortSignal,
): AsyncGenerator<readonly Found[]> {
  const { kv } = store;
  const ending = new AbortController();
  const signal = AbortSignal.any([outer, ending.signal]);
  const reads = keys.map((key) => readKey(kv, key));
  const room = roomOf(outer);
  const bytesOf = (found: readonly Found[]): number => valueBytesOf(found.flatMap(({ entries }) => entries));
  const first = await readWithin(
    room,
    () => whenAvailable(platform, signal, () => snapshot(store, reads, { signal })),
    bytesOf,
  );
  let shown = first[0]?.position ?? "";
  let latest = shown;
  let wake = (): void => {};
  const follow = async (key: Uint8Array): Promise<void> => {
    for await (const change of kv.watch({ key }, { after: shown, signal })) {
      if (change.kind === "caught-up") continue;
      const position = change.kind === "put" ? change.entry.version : change.position;
      if (position > latest) latest = position;
      wake();
    }
  };
  for (const key of keys) follow(key).catch((error: unknown) => ending.abort(error));
  signal.addEventListener("abort", () => wake(), { once: true });
  try {
    yield first;
    for (;;) {
      signal.throwIfAborted();
      if (latest === shown) await new Promise<void>((resolve) => wake = resolve);
      else {
        const readLatest = (): Promise<Found[]> => {
          const at = shown = latest;
          return Promise.all(reads.map((read) => read({ at, signal: outer })));
        };
        yield await readWithin(room, readLatest, bytesOf);
      }
    }
  } finally {
    ending.abort();
  }
}
