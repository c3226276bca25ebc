/** Expiring entries and what is built on them, embedded and over HTTP. */
import { inspect } from "node:util";
import type { Carillon, Change } from "../../mod.ts";
import { elapse, until } from "../harness/until.ts";
import { equal, ok, rejects } from "./check.ts";

type Fact = (what: string, story: (carillon: Carillon) => Promise<void>) => void;

export function expiring(fact: Fact): void {
  fact("an entry expires after its TTL, and watches report it", async ({ kv }) => {
    const kept = await kv.put("kept", "later", { ttlMs: 600_000 });
    ok(kept.ok && kept.expiresAtMs !== undefined, "the put reports the expiry time");
    equal((await kv.get("kept"))?.expiresAtMs, kept.expiresAtMs);
    equal((await kv.scan()).entries.map(({ expiresAtMs }) => expiresAtMs), [kept.expiresAtMs]);

    const began = Date.now();
    const put = await kv.put("a", "soon", { ttlMs: 400 });
    ok(put.ok && put.expiresAtMs !== undefined, "the put reports the expiry time");
    const writtenAt = put.expiresAtMs - 400;
    ok(writtenAt > began - 50 && writtenAt < Date.now() + 50, "the TTL counts from the write");
    const expiries: (number | undefined)[] = [];
    for await (const change of kv.watch({ key: "a" }, { after: kept.version })) {
      if (change.kind === "put") expiries.push(change.entry.expiresAtMs);
      if (change.kind === "delete") break;
    }
    equal(expiries, [put.expiresAtMs]);
    const tookMs = Date.now() - began;
    ok(tookMs >= 395, `it expired after ${tookMs} ms`);
    equal(await kv.get("a"), null);
  });

  fact("a counter expires a TTL after its first increment, and then begins again", async ({ kv }) => {
    const first = await kv.increment("rate", 1, { ttlMs: 1_000 });
    const second = await kv.increment("rate", 2, { ttlMs: 60_000 });
    // On a very slow machine, the first window may be over already.
    if (second.value === 2) return ok(Date.now() >= first.expiresAtMs! - 50, "it has not expired early");
    equal([first.value, second.value, second.expiresAtMs], [1, 3, first.expiresAtMs]);
    await until("the counter has expired", async () => await kv.get("rate") === null);
    equal((await kv.increment("rate")).value, 1);
  });

  fact("an entry shows its key, value and expiry when it is printed", async ({ kv }) => {
    await kv.put("the/key", "the value", { ttlMs: 60_000 });
    const shown = inspect(await kv.get("the/key"));
    for (const part of ["the/key", "the value", "expiresAtMs"]) ok(shown.includes(part), shown);
  });

  fact("a renewed entry outlives its first TTL, and an overwritten one loses it", async ({ kv }) => {
    const renewWithin = async (ttlMs: number) => {
      const deadline = Date.now() + ttlMs - 50;
      const put = await kv.put("a", "lives", { ttlMs });
      const version = put.ok ? put.version : "";
      await kv.delete("b");
      await kv.insert("b", "stays", { ttlMs });
      await kv.put("b", "stays");
      const renewed = await kv.renew("a", version, 600_000);
      return { ttlMs, version, renewed, isInTime: Date.now() < deadline };
    };
    let attempt = await renewWithin(2_000);
    // On a very slow machine, the first TTL may be over before the renewal.
    while (!attempt.isInTime) attempt = await renewWithin(2 * attempt.ttlMs);
    const { ttlMs, version, renewed } = attempt;
    ok(renewed.ok && renewed.expiresAtMs! > Date.now() + 500_000, "the new expiry time");
    await kv.put("d", "expires last", { ttlMs });
    await until("a later entry with the same TTL has expired", async () => await kv.get("d") === null);
    equal([(await kv.get("a"))?.version, (await kv.get("b"))?.text()], [version, "stays"]);
    const again = await kv.put("a", "other");
    const refused = await kv.renew("a", version, 5_000);
    equal([refused.ok, !refused.ok && refused.current?.version], [false, again.ok && again.version]);
    const gone = await kv.renew("c", version, 5_000);
    equal([gone.ok, !gone.ok && gone.current], [false, null]);
    const stays = await kv.renew("a", again.ok ? again.version : "", 5_000);
    equal([stays.ok, stays.ok && stays.expiresAtMs], [true, undefined]);
    equal([renewed.renewed, stays.ok && stays.renewed], [true, false]);
    await rejects(kv.put("a", "", { ttlMs: 0 }), "bad-request");
  });

  fact(
    "a range is deleted at one position of each group, and a watch shows that it is one",
    async ({ kv }) => {
      for (const key of ["a/1", "a/2", "a/3", "b", "z"]) await kv.put(key, "");
      const { position } = await kv.read("b");
      equal((await kv.deleteRange({ prefix: "a/" })).deleted, 3);
      const changes: Change[] = [];
      for await (const change of kv.watch({ prefix: "a/" }, { after: position })) {
        if (change.kind !== "caught-up") changes.push(change);
        if (changes.length === 3) break;
      }
      equal(changes.map((change) => change.kind === "delete" && [change.key, change.more]), [
        ["a/1", true],
        ["a/2", true],
        ["a/3", undefined],
      ]);
      equal(new Set(changes.map((change) => change.kind === "delete" && change.position)).size, 1);
      await rejects(kv.deleteRange({}), "bad-request");
      equal((await kv.deleteRange({ start: "b" })).deleted, 2);
      await kv.put(Uint8Array.of(0xff), "");
      equal((await kv.deleteRange({ everything: true })).deleted, 1);
    },
  );

  fact("added entries have new keys in the order of their writes", async ({ kv }) => {
    const first = await kv.add("jobs/", "one");
    const second = await kv.add("jobs/", { json: 2 }, { ttlMs: 60_000 });
    equal([first.key, second.key], [`jobs/${first.version}`, `jobs/${second.version}`]);
    const { entries } = await kv.scan({ prefix: "jobs/" });
    equal(entries.map(({ key, expiresAtMs }) => [key, expiresAtMs]), [
      [first.key, undefined],
      [second.key, second.expiresAtMs],
    ]);
    equal((await kv.add(Uint8Array.of(0xff), "")).keyBytes.length, 21);
    // The two groups split the keys at "m".
    await rejects(kv.add("", ""), "bad-key");
  });

  fact("one client at a time has a lock, in order, each with a greater token", async ({ kv }) => {
    let holders = 0;
    const tokens: string[] = [];
    await Promise.all(Array.from({ length: 8 }, async () => {
      const lock = await kv.lock("x");
      equal(++holders, 1);
      tokens.push(lock.token);
      await elapse(5, "the holder keeps the lock for a moment");
      holders--;
      await lock.release();
    }));
    equal(tokens, [...new Set(tokens)].sort());
    const held = await kv.lock("x", { ttlMs: 2_000 });
    await rejects(kv.lock("x", { waitMs: 50 }), "timeout");
    await elapse(2_500, "the lock is held for longer than its TTL");
    equal(held.signal.aborted, false);
    await held.release();
    equal((await kv.scan()).entries.length, 0);
  });
}
