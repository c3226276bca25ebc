/** How many pieces a node requests at a time, on paths of different length and rate. */
import { expect, test } from "bun:test";
import type { Millis } from "../../../../core/ids.ts";
import type { Pull } from "../../../../core/message.ts";
import type { Checkpointing } from "../../../../edge/storage/checkpoints/checkpointing.ts";
import { defaultCheckpointLimits as limits } from "../../../../edge/storage/checkpoints/limits.ts";
import { anyPosition, pieceBytes } from "../../../../edge/storage/checkpoints/provider.ts";
import { Puller } from "../../../../edge/storage/checkpoints/puller.ts";
import type { PartialFile } from "../../../../edge/storage/data/partial_file.ts";
import { slow } from "../../../harness/slow.ts";
import { HandClock } from "../journal/kit.ts";

const piece = new Uint8Array(pieceBytes);

/** Fetches 64 MiB in `files` equal files from peers at these distances, through one bottleneck. */
async function fetched(roundTripsMs: readonly Millis[], mibPerSecond: number, files = 1) {
  const clock = new HandClock();
  const now = (): Millis => clock.now().mono;
  const seen = { ms: 0, askedBytes: 0, inFlightMax: 0, queueMsMax: 0 };
  let [freeAt, inFlight] = [0, 0];
  const send = (to: number, { request, offset, length }: Pull): void => {
    seen.askedBytes += length;
    seen.inFlightMax = Math.max(seen.inFlightMax, inFlight += length);
    seen.queueMsMax = Math.max(seen.queueMsMax, freeAt - now());
    freeAt = Math.max(freeAt, now()) + length / mibPerSecond / 2 ** 20 * 1_000;
    clock.wakeAt(freeAt + roundTripsMs[to - 1]!, () => {
      inFlight -= length;
      puller.onReply(to, { kind: "piece", request, offset, bytes: piece.subarray(0, length) });
    });
  };
  const puller = new Puller({
    clock,
    limits,
    node: { send, isReachable: () => true } as unknown as Checkpointing,
  });
  const sources = roundTripsMs.map((_, at) => at + 1);
  const found = { name: "file", position: anyPosition, bytes: (64 << 20) / files, sources };
  const began = now();
  const fills = Promise.all(Array.from({ length: files }, () => {
    const part = { bytes: 0, append: (bytes: Uint8Array) => Promise.resolve(part.bytes += bytes.byteLength) };
    return puller.fill(part as unknown as PartialFile, found);
  })).finally(() => seen.ms = now() - began);
  while (seen.ms === 0) await clock.pass(5);
  expect(await fills).not.toContain(false);
  expect(seen.askedBytes).toBe(64 << 20);
  return seen;
}

test.each([[[160], 1], [[160], 16], [[10, 160], 1]])(
  "from peers %p ms away, 64 MiB in %p files take at most 10 round trips, within the window",
  async (roundTripsMs, files) => {
    const { ms, inFlightMax } = await fetched(roundTripsMs, 1_000, files);
    expect(ms / 160).toBeLessThanOrEqual(10);
    expect(inFlightMax).toBeLessThanOrEqual(limits.windowBytes);
  },
);

slow.test.each([1, 16])(
  "%p files fill a bottleneck of 10 MiB/s, and queue for less than half the timeout",
  async (files) => {
    const { ms, queueMsMax } = await fetched([160], 10, files);
    expect(ms).toBeLessThanOrEqual(6_400 * 1.15);
    expect(queueMsMax).toBeLessThan(limits.answerMs / 2);
  },
);
