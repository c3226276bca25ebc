/** A closing node completes the requests in progress with a known outcome, and new requests do not delay it. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type Carillon, CarillonError, open } from "../../../mod.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

let data: string;
beforeAll(async () => {
  data = await mkdtemp(join(tmpdir(), "carillon-closing-"));
});
afterAll(() => rm(data, { recursive: true, force: true }));

/** Writes until a write is rejected. Returns the last acknowledged number, and the error. */
async function count(
  carillon: Carillon,
  key: string,
): Promise<{ readonly reached: number; readonly refusal: CarillonError }> {
  for (let next = 1;; next++) {
    try {
      await carillon.kv.put(key, `${next}`);
    } catch (error) {
      return { reached: next - 1, refusal: error as CarillonError };
    }
  }
}

test(
  "embedded and HTTP writers get a known outcome when a node closes, and readers do not delay it",
  async () => {
    const options = { data, http: { host: "127.0.0.1", port: 0 } };
    const node = await open(options);
    await using client = await open(node.url!);
    const counting = new Map(
      [node, client].flatMap((carillon, place) =>
        Array.from({ length: 6 }, (_, writer) => {
          const key = `${place}/${writer}`;
          return [key, count(carillon, key)] as const;
        })
      ),
    );
    let closed = false;
    const readers = Array.from({ length: 6 }, async () => {
      while (!closed) await client.kv.get("0/0").catch(() => {});
    });
    for (const key of counting.keys()) await until(`${key} is written`, () => node.kv.get(key));
    await node.close();
    closed = true;
    await Promise.all(readers);
    await using again = await open(options);
    for (const [key, counted] of counting) {
      const { reached, refusal } = await counted;
      expect([key, refusal instanceof CarillonError, refusal.outcome]).toEqual([key, true, "none"]);
      expect([key, (await again.kv.get(key))?.text()]).toEqual([
        key,
        reached === 0 ? undefined : `${reached}`,
      ]);
    }
  },
  60_000,
);
