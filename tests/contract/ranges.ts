/** Counts, range steps of transactions and watch progress, in this process and over HTTP alike. */
import type { Carillon } from "../../mod.ts";
import { equal, ok, rejects } from "./check.ts";

export function ranges(fact: (what: string, story: (carillon: Carillon) => Promise<void>) => void): void {
  fact("a range is counted, checked and replaced", async (carillon) => {
    const { kv } = carillon;
    await carillon.txn().put("a", "1").put("b", "2").put("z", "3").commit();
    const { count, position } = await kv.count();
    equal([count, (await kv.count({ start: Uint8Array.of(98), end: "z" })).count], [3, 1]);
    const replace = () =>
      carillon.txn().checkRange({ start: "b" }, position).deleteRange({
        start: "b",
        end: Uint8Array.of(0xff),
      })
        .add("n/", "4", { suffix: Uint8Array.of(0xff), ttlMs: 60_000 }).commit();
    const done = await replace();
    ok(done.ok, "the range was unchanged");
    const [deleted, added] = done.results;
    equal([deleted.deleted, added.key, added.keyBytes.at(-1)], [2, `n/${done.position}\ufffd`, 0xff]);
    ok((await kv.get(added.keyBytes))?.expiresAtMs !== undefined, "the new entry has its TTL");
    ok(!(await replace()).ok, "the range has changed");
    equal([(await kv.count()).count, (await kv.count({ at: position })).count], [2, 3]);
    await rejects(() => carillon.txn().deleteRange({}), "bad-request");
    await rejects(carillon.txn().put("a", "").deleteRange({ start: "a", end: "b" }).commit(), "bad-request");
    await rejects(carillon.txn().deleteRange({ start: "a", end: "b" }).sum("a").commit(), "bad-request");
    await rejects(carillon.txn().deleteRange({ start: "a", end: "b" }).list("").commit(), "bad-request");
    await rejects(carillon.txn().add("a", "").add("a", "").commit(), "bad-request");
    ok((await carillon.txn().deleteRange({ everything: true }).commit()).ok, "there is no check");
    equal((await kv.count()).count, 0);
  });

  fact("a watch reports its progress on request, after the changes before it", async ({ kv }) => {
    const watch = kv.watch({ prefix: "a" });
    const changes = watch[Symbol.asyncIterator]();
    let next = changes.next();
    for (const key of ["a1", "a2", "a3"]) {
      await kv.put(key, "");
      const other = await kv.put("b", "");
      ok(other.ok, "a put without a condition succeeds");
      watch.requestProgress();
      const keys: string[] = [];
      for (let isCovered = false; !isCovered;) {
        const { value } = await next;
        if (value.kind === "put") keys.push(value.entry.key);
        isCovered = value.kind === "caught-up" && value.position >= other.version;
        if (!isCovered || key !== "a3") next = changes.next();
      }
      equal(keys, [key]);
    }
    await changes.return!();
  });
}
