/** Which copies of a key move may be in flight together. */
import { expect, test } from "bun:test";
import { start } from "../../../core/position.ts";
import type { Context } from "../../../services/call/context.ts";
import { Copies, pageBytesMax, pageCopiesMax } from "../../../services/move/keys/copies.ts";
import { defaultServiceLimits as limits } from "../../../services/limits.ts";
import { settled } from "../../harness/sequencer.ts";

/** Adds the copies one after another. The test answers those in `sent`. */
function adding(keys: readonly string[], { bytes = new Uint8Array(0) } = {}) {
  const sent: (PromiseWithResolvers<void> & { keys: string[] })[] = [];
  const copies = new Copies({ now: () => 0, limits } as Context, (page) => {
    sent.push({ keys: page.map(({ key }) => key), ...Promise.withResolvers<void>() });
    return sent.at(-1)!.promise;
  });
  const run = async (): Promise<void> => {
    for (const key of keys) {
      await copies.add({ key, version: start, content: { type: "", bytes }, deadline: null });
    }
    await copies.settle();
  };
  const pages = () => sent.map(({ keys }) => keys.join(""));
  return { sent, pages, ended: run().then(() => "settled", (error: Error) => error.message) };
}

const numbers = (length: number) => Array.from({ length }, (_, n) => `${n}`);

test("a second change of a key waits for the first, and is never sent if that fails", async () => {
  const { sent, pages, ended } = adding(["a", "b", "a", "b"], { bytes: new Uint8Array(pageBytesMax - 1) });
  await settled();
  expect(pages()).toEqual(["a", "b"]);
  sent[0]!.resolve();
  await settled();
  sent[1]!.reject(new Error("lost"));
  expect([await ended, pages()]).toEqual(["lost", ["a", "b", "a"]]);
});

test("changes of a key share a page, and a later page with the key waits for it", async () => {
  const bytes = new Uint8Array(pageBytesMax / 3 - 2);
  const { sent, pages, ended } = adding([..."abacdefa"], { bytes });
  await settled();
  expect(pages()).toEqual(["aba", "cde"]);
  sent[0]!.resolve();
  await settled();
  for (const page of sent) page.resolve();
  expect([await ended, pages()]).toEqual(["settled", ["aba", "cde", "fa"]]);
});

test("a page has a limited number of keys", async () => {
  const { sent } = adding(numbers(pageCopiesMax + 1));
  await settled();
  expect(sent.map(({ keys }) => keys.length)).toEqual([pageCopiesMax, 1]);
});

test("large values in flight stay within the memory limit", async () => {
  const { sent } = adding(numbers(64), { bytes: new Uint8Array(3_000_000) });
  await settled();
  expect(sent.length).toBe(Math.floor(limits.moveBytes / 3_000_000));
});
