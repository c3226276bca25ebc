/** Which copies of a key move may be in flight together. */
import { expect, test } from "bun:test";
import { start } from "../../../core/position.ts";
import type { Context } from "../../../services/call/context.ts";
import { Copies } from "../../../services/move/keys/copies.ts";
import { defaultServiceLimits as limits } from "../../../services/limits.ts";
import type { Copy } from "../../../services/machines/kv/moves.ts";
import { settled } from "../../harness/sequencer.ts";

/** Adds the copies one after another. The test answers those in `sent`. */
function adding(keys: readonly string[], bytes = new Uint8Array(0)) {
  const sent: (PromiseWithResolvers<void> & Copy)[] = [];
  const copies = new Copies({ now: () => 0, limits } as Context, (copy) => {
    sent.push({ ...copy, ...Promise.withResolvers<void>() });
    return sent.at(-1)!.promise;
  });
  const run = async (): Promise<void> => {
    for (const key of keys) {
      await copies.add({ key, version: start, content: { type: "", bytes }, deadline: null });
    }
    await copies.settle();
  };
  return { sent, ended: run().then(() => "settled", (error: Error) => error.message) };
}

test("a second change of a key waits for the first, and is never sent if that fails", async () => {
  const { sent, ended } = adding(["a", "b", "a", "b"]);
  await settled();
  expect(sent.map(({ key }) => key)).toEqual(["a", "b"]);
  sent[0]!.resolve();
  await settled();
  sent[1]!.reject(new Error("lost"));
  expect([await ended, sent.map(({ key }) => key)]).toEqual(["lost", ["a", "b", "a"]]);
});

test("large values in flight stay within the memory limit", async () => {
  const { sent } = adding(Array.from({ length: 64 }, (_, n) => `${n}`), new Uint8Array(1_000_000));
  await settled();
  expect(sent.length).toBe(Math.floor(limits.moveBytes / 1_000_000));
});
