/** An upload to a stand-in for S3 that needs no network, with a clock whose timers the test inspects. */
import { expect, test } from "bun:test";
import { Bucket } from "../../../edge/backups/destinations/s3.ts";
import type { Runtime } from "../../../edge/runtime.ts";
import { credentials } from "./bucket.ts";

test("the server gets more time to join a larger upload", async () => {
  const limitsMs: number[] = [];
  const runtime = {
    clock: {
      unixMs: () => 0,
      after: (
        ms: number,
        then: () => void,
      ) => (ms === 0 ? queueMicrotask(then) : limitsMs.push(ms), () => {}),
    },
    crc32: () => 0,
    request: () =>
      Promise.resolve(new Response("<InitiateMultipartUploadResult/><CompleteMultipartUploadResult/>")),
  } as unknown as Runtime;
  const location = { kind: "s3", bucket: "b", path: "", endpoint: "http://127.0.0.1" } as const;
  const bucket = new Bucket(location, { runtime, credentials: () => credentials });
  const piece = new Uint8Array(8 << 20);
  const joiningMs = async (pieces: number): Promise<number> => {
    await bucket.write("file", Array.from({ length: pieces }, () => piece));
    return limitsMs.at(-1)!;
  };
  // A second for each piece, which is two minutes for a gigabyte.
  expect(await joiningMs(6) - await joiningMs(2)).toBeWithin(4_000, 4_200);
});
