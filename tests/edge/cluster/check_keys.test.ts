/** A recovery brings groups that have missed steps of key moves into line with the cluster. */
import { expect, test } from "bun:test";
import { kvService } from "../../../services/machines/command.ts";
import {
  clearedPerCommand,
  opAdoptPage,
  opCancel,
  opClear,
  opHandOver,
  opOpen,
  opOwn,
  opReclaim,
} from "../../../services/machines/kv/moves.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import {
  before,
  forceUnprepared,
  fra,
  loseSin,
  move,
  moveMissing,
  movesEnded,
  recover,
  recoverWithoutRepair,
  rememberConfiguration,
  repair,
  sin,
  startLagging,
  stopCopies,
  stored,
  syd,
} from "./lagging.ts";

const keys = (prefix: string): string => `the keys from "${prefix}" before "${prefix.slice(0, -1)}0"`;
const deleted = (group: string, prefix: string, owner: string): string =>
  `Group ${group} has deleted its copy of ${keys(prefix)}, which group ${owner} owns`;

async function fill(cluster: Cluster, ...prefixes: string[]): Promise<void> {
  for (const prefix of prefixes) {
    for (const key of "ab") await cluster.node("fra").kv.put(prefix + key, "old");
  }
}

async function change(cluster: Cluster, prefix: string): Promise<void> {
  await cluster.node("fra").kv.put(`${prefix}a`, "new");
  await cluster.node("fra").kv.delete(`${prefix}b`);
}

/** Also shows that the range can be written. */
async function values(cluster: Cluster, prefix: string): Promise<(string | undefined)[]> {
  const { kv } = cluster.node("fra");
  await kv.put(`${prefix}c`, "");
  await kv.delete(`${prefix}c`);
  return (await kv.getMany([`${prefix}a`, `${prefix}b`])).map((entry) => entry?.text());
}

slow.test("a copy that missed a move out deletes the keys, even if the owner has none left", async () => {
  await using cluster = await startLagging();
  await fill(cluster, "sin/é/", "sin/gone/", "sin/stays/");
  await stopCopies(cluster);
  await Promise.all(["sin/é/", "sin/gone/"].map((prefix) => move(cluster, "fra", prefix)));
  await change(cluster, "sin/é/");
  await cluster.node("fra").kv.deleteRange({ prefix: "sin/gone/" });
  expect(await recover(cluster)).toEqual([
    deleted("sin", "sin/gone/", "fra"),
    deleted("sin", "sin/é/", "fra"),
  ]);
  expect(stored(cluster, sin)).toEqual(["sin/stays/a", "sin/stays/b"]);
  expect(await values(cluster, "sin/gone/")).toEqual([undefined, undefined]);
  await move(cluster, "sin", "sin/é/");
  expect(await values(cluster, "sin/é/")).toEqual(["new", undefined]);
});

slow.test("a copy that missed a clean-up, a move in and a move back reports the lost keys, and serves their ranges", async () => {
  await using cluster = await startLagging();
  await fill(cluster, "in/", "sin/back/", "sin/out/");
  await move(cluster, "fra", "sin/back/");
  await moveMissing(cluster, "fra", "sin/out/", kvService, opClear);
  await Promise.all(["in/", "sin/back/"].map((prefix) => move(cluster, "sin", prefix)));
  const lost = (prefix: string) =>
    `Group sin serves ${keys(prefix)} again. It had missed their move, so the moved keys are lost`;
  expect(await recover(cluster)).toEqual([lost("in/"), lost("sin/back/"), deleted("sin", "sin/out/", "fra")]);
  for (const prefix of ["in/", "sin/back/"]) {
    expect(await values(cluster, prefix)).toEqual([undefined, undefined]);
  }
  expect(stored(cluster, sin)).toEqual([]);
});

slow.test("a copy that missed the end of a move in keeps the part that has not moved on", async () => {
  await using cluster = await startLagging();
  await fill(cluster, "in/", "in/on/");
  await moveMissing(cluster, "sin", "in/", kvService, opOwn);
  await move(cluster, "fra", "in/on/");
  await change(cluster, "in/on/");
  expect((await recover(cluster))[0]).toContain("It had missed the end of their move");
  expect(stored(cluster, sin)).toEqual(["in/a", "in/b"]);
  expect(await values(cluster, "in/")).toEqual(["old", "old"]);
  expect(await values(cluster, "in/on/")).toEqual(["new", undefined]);
});

slow.test("copies that missed a cancel take the keys back, and discard theirs", async () => {
  await using cluster = await startLagging();
  const { admin } = cluster.node("fra");
  await fill(cluster, "sin/t/");
  const [handOver, cancel, reclaim] = [opHandOver, opCancel, opReclaim].map((op) =>
    before(cluster, kvService, op)
  );
  await admin.moveKeys("syd", { prefix: "sin/t/" });
  await handOver;
  await admin.cancelMoves("syd", { prefix: "sin/t/" });
  (await handOver!)();
  (await cancel!)();
  await reclaim;
  await stopCopies(cluster);
  (await reclaim!)();
  await movesEnded(cluster);
  expect(await recover(cluster)).toEqual([
    expect.stringContaining("It had handed them over"),
    deleted("syd", "sin/t/", "sin"),
  ]);
  expect(await values(cluster, "sin/t/")).toEqual(["old", "old"]);
  expect(stored(cluster, syd)).toEqual([]);
});

slow.test("if both groups missed a move, the only copy goes to the owner, whose newer writes stay", async () => {
  await using cluster = await startLagging();
  const { kv } = cluster.node("fra");
  await fill(cluster, "sin/t/");
  await Promise.all(
    Array.from(
      { length: clearedPerCommand },
      (_, at) => cluster.at("sin").kv.put(`sin/t/${at}`, "", { ttlMs: 3_600_000 }),
    ),
  );
  const first = (await kv.get("sin/t/0"))!;
  await stopCopies(cluster);
  await move(cluster, "syd", "sin/t/");
  await recoverWithoutRepair(cluster);
  await kv.put("sin/t/a", "new");
  expect((await repair(cluster)).found).toEqual(["missing-keys syd", "unowned-keys sin"]);
  expect(await values(cluster, "sin/t/")).toEqual(["new", "old"]);
  expect(await kv.get("sin/t/0")).toMatchObject({ version: first.version, expiresAtMs: expect.any(Number) });
  expect([stored(cluster, sin).length, stored(cluster, syd).length]).toEqual([0, clearedPerCommand + 2]);
});

slow.test("a move ends whose source is lost before its clean-up, and has missed the hand-over", async () => {
  await using cluster = await startLagging();
  await fill(cluster, "sin/t/");
  const clear = before(cluster, kvService, opClear);
  await stopCopies(cluster);
  await cluster.node("fra").admin.moveKeys("fra", { prefix: "sin/t/" });
  await clear;
  await change(cluster, "sin/t/");
  (await clear)("lost");
  expect(await recover(cluster)).toEqual([deleted("sin", "sin/t/", "fra")]);
  expect(await values(cluster, "sin/t/")).toEqual(["new", undefined]);
});

slow.test.each(["source", "target"])("a committed move ends after the recovery of its %s", async (side) => {
  await using cluster = await startLagging();
  const [prefix, target] = side === "source" ? ["sin/t/", "fra"] : ["in/", "sin"];
  await fill(cluster, prefix);
  const own = before(cluster, kvService, opOwn);
  await stopCopies(cluster);
  await cluster.node("fra").kv.put(`${prefix}a`, "new");
  await cluster.node("fra").admin.moveKeys(target, { prefix });
  (await own)("lost");
  await recover(cluster);
  expect(await values(cluster, prefix)).toEqual(["new", "old"]);
});

slow.test("a source that missed a move which its target has just completed needs no repair", async () => {
  await using cluster = await startLagging();
  await fill(cluster, "sin/t/");
  const own = before(cluster, kvService, opOwn);
  await stopCopies(cluster);
  await cluster.node("fra").admin.moveKeys("fra", { prefix: "sin/t/" });
  (await own)();
  expect(await recover(cluster)).toEqual([]);
  expect(stored(cluster, sin)).toEqual([]);
});

slow.test("a target that is lost before the source's clean-up gets the keys again", async () => {
  await using cluster = await startLagging();
  await fill(cluster, "in/");
  const clear = before(cluster, kvService, opClear);
  await stopCopies(cluster);
  await cluster.node("fra").admin.moveKeys("sin", { prefix: "in/" });
  (await clear)("lost");
  await recover(cluster);
  expect(await values(cluster, "in/")).toEqual(["old", "old"]);
  expect(stored(cluster, fra)).toEqual([]);
});

slow.test("if the configuration lost a move, the newer copy returns to the configured owner", async () => {
  await using cluster = await startLagging();
  await fill(cluster, "in/");
  const goBack = await rememberConfiguration(cluster);
  await move(cluster, "sin", "in/");
  await change(cluster, "in/");
  await goBack();
  expect((await repair(cluster)).found).toEqual(
    expect.arrayContaining(["forgotten-move sin", "missing-keys fra", "unowned-keys sin"]),
  );
  expect([stored(cluster, fra), stored(cluster, sin)]).toEqual([["in/a"], []]);
  await move(cluster, "sin", "in/");
  expect(await values(cluster, "in/")).toEqual(["new", undefined]);
});

slow.test("if the configuration and the source lost a move, the target's newer values are kept", async () => {
  await using cluster = await startLagging();
  await fill(cluster, "in/");
  await move(cluster, "sin", "in/");
  const goBack = await rememberConfiguration(cluster);
  await stopCopies(cluster);
  await move(cluster, "fra", "in/");
  await cluster.node("fra").kv.put("in/a", "new");
  await goBack();
  await recover(cluster);
  expect(await values(cluster, "in/")).toEqual(["new", "old"]);
});

slow.test("a move whose commit the configuration has lost is completed", async () => {
  await using cluster = await startLagging();
  await fill(cluster, "in/");
  await cluster.node("fra").admin.moveKeys("sin", { from: "in/", to: "in0" });
  const goBack = await rememberConfiguration(cluster);
  await movesEnded(cluster);
  await change(cluster, "in/");
  await goBack();
  expect(await repair(cluster)).toEqual({
    found: ["forgotten-move sin"],
    repaired: [expect.stringContaining("committed again")],
  });
  expect(await values(cluster, "in/")).toEqual(["new", undefined]);
});

slow.test.each([["stayed", "syd", "other/"], ["moved on", "fra", "sin/t/"]])(
  "the only copy is kept after later moves of an owner that never got it (the range has %s)",
  async (_, group, prefix) => {
    await using cluster = await startLagging();
    await fill(cluster, "sin/t/");
    await stopCopies(cluster);
    await move(cluster, "syd", "sin/t/");
    await recoverWithoutRepair(cluster);
    await cluster.node("fra").kv.put("sin/t/a", "new");
    await move(cluster, group, prefix);
    await repair(cluster);
    expect(await values(cluster, "sin/t/")).toEqual(["new", "old"]);
  },
);

slow.test("deleted keys do not return from a copy that missed several moves", async () => {
  await using cluster = await startLagging();
  await fill(cluster, "sin/lost/", "sin/known/");
  await stopCopies(cluster);
  await move(cluster, "syd", "sin/lost/");
  for (const prefix of ["sin/lost/", "sin/known/"]) {
    await move(cluster, "fra", prefix);
    await change(cluster, prefix);
  }
  await recoverWithoutRepair(cluster);
  await move(cluster, "iad", "sin/known/");
  await repair(cluster);
  for (const prefix of ["sin/lost/", "sin/known/"]) {
    expect(await values(cluster, prefix)).toEqual(["new", undefined]);
  }
});

slow.test("a former owner's later writes are kept, but not its outdated entries", async () => {
  await using cluster = await startLagging();
  await fill(cluster, "sin/t/");
  const goBack = await rememberConfiguration(cluster, "keys");
  await stopCopies(cluster);
  await move(cluster, "fra", "sin/t/");
  await change(cluster, "sin/t/");
  await recoverWithoutRepair(cluster);
  const catchUp = await rememberConfiguration(cluster);
  await goBack();
  await cluster.node("iad").kv.put("sin/t/a", "newest");
  await catchUp();
  await repair(cluster);
  expect(await values(cluster, "sin/t/")).toEqual(["newest", undefined]);
});

slow.test.each(["fra", "sin"])("a move to %s that begins during a merge loses nothing", async (target) => {
  await using cluster = await startLagging();
  const { admin, kv } = cluster.node("fra");
  await fill(cluster, "sin/t/");
  await stopCopies(cluster);
  await move(cluster, "syd", "sin/t/");
  await recoverWithoutRepair(cluster);
  const adopt = before(cluster, kvService, opAdoptPage);
  const first = Promise.allSettled([admin.repair()]);
  await adopt;
  await kv.put("sin/t/a", "new");
  await admin.moveKeys(target, { prefix: "sin/t/" });
  await cluster.sleep(300);
  (await adopt)();
  await first;
  await movesEnded(cluster);
  await repair(cluster);
  expect(await values(cluster, "sin/t/")).toEqual(["new", "old"]);
});

slow.test("a missed move in is still reported after another move to that group", async () => {
  await using cluster = await startLagging();
  await fill(cluster, "in/");
  await stopCopies(cluster);
  await move(cluster, "sin", "in/");
  await recoverWithoutRepair(cluster);
  await move(cluster, "sin", "other/");
  expect(await repair(cluster)).toEqual({
    found: ["missing-keys sin"],
    repaired: [expect.stringContaining("the moved keys are lost")],
  });
});

test(
  "a committed move outlasts its given-up source, and no call overlooks its keys meanwhile",
  reaching(["move: its source was given up", "move: resumed after its commit"], async () => {
    await using cluster = await startLagging();
    const { admin, kv } = cluster.node("iad");
    await fill(cluster, "in/");
    const own = before(cluster, kvService, opOwn);
    await admin.moveKeys("sin", { from: "in/", to: "in0" });
    await own;
    const open = before(cluster, kvService, opOpen);
    cluster.kill("fra");
    (await own)("lost");
    await cluster.sleep(4_000);
    await cluster.control("iad").recovery.giveUp(["fra"], ["fra"]);
    await open;
    const range = { start: "i", end: "j" };
    const calls = [
      () => kv.get("in/a"),
      () => kv.scan(range),
      () => kv.count(range),
      () => kv.deleteRange(range),
      async () => await kv.watch(range)[Symbol.asyncIterator]().next(),
      () => Array.fromAsync(admin.backup()),
    ];
    for (const call of calls) {
      expect(await failure(call())).toMatchObject({ retryable: true, outcome: "none" });
    }
    (await open)();
    await movesEnded(cluster, "iad");
    expect((await kv.scan(range)).entries.map(({ key }) => key)).toEqual(["in/a", "in/b"]);
  }),
);

slow.test.each([undefined, "lost"] as const)(
  "a watch of a recovered source's old entries ends when its move resumes (last step: %s)",
  async (fate) => {
    await using cluster = await startLagging();
    const { kv, admin } = cluster.node("fra");
    await fill(cluster, "sin/t/");
    const own = before(cluster, kvService, opOwn);
    await stopCopies(cluster);
    await kv.put("sin/t/a", "new");
    await admin.moveKeys("fra", { prefix: "sin/t/" });
    (await own)(fate);
    await loseSin(cluster);
    const resumed = before(cluster, kvService, opOpen);
    await forceUnprepared(cluster);
    // The move waits while the recovery could still be abandoned.
    await until("the old entry is served", () => kv.get("sin/t/a").catch(() => null));
    const finished = admin.finishRecovery(["sin"]);
    const proceed = await resumed;
    const { entry, position: after } = await kv.read("sin/t/a");
    const finish = async (): Promise<void> => {
      proceed();
      await finished;
      await movesEnded(cluster);
    };
    await (fate === "lost" ? reaching(["move: a recovery has undone the hand-over"], finish) : finish)();
    expect([entry?.text(), (await kv.get("sin/t/a"))?.text()]).toEqual(["old", "new"]);
    const watch = kv.watch({ prefix: "sin/t/" }, { after })[Symbol.asyncIterator]();
    expect((await failure(watch.next())).code).toBe("compacted");
  },
);
