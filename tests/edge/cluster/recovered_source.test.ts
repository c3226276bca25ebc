/** The source of a committed move is recovered from a copy that lacks the hand-over. It must lose no later write. */
import { expect } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { start } from "../../../core/position.ts";
import { metaId } from "../../../core/topology.ts";
import { type ClusterDocument, documentKey } from "../../../edge/cluster/document/document.ts";
import { handOversOf } from "../../../edge/cluster/recovery/hand_overs.ts";
import { kvService, logMoveService } from "../../../services/machines/command.ts";
import * as keys from "../../../services/machines/kv/moves.ts";
import * as logs from "../../../services/machines/log/move_command.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import {
  before,
  expectFine,
  forceUnprepared,
  forceWithoutHandOvers,
  fra,
  loseSin,
  movesEnded,
  sin,
  startLagging,
  stopCopies,
  stored,
} from "./lagging.ts";

/** Begins the write between the two steps of the recovery. */
async function recoverAround(cluster: Cluster, write: () => Promise<unknown>): Promise<void> {
  const { kv, admin } = cluster.node("fra");
  await loseSin(cluster);
  await cluster.node("iad").admin.forceRecovery(["sin"]);
  await until("the group serves", () => kv.put("sin/stays", "").catch(() => null));
  await Promise.all([write(), cluster.sleep(500).then(() => admin.finishRecovery(["sin"]))]);
  await movesEnded(cluster);
  await expectFine(cluster);
}

slow.test.each([undefined, "lost"] as const)("keys keep their later writes (last step: %s)", async (fate) => {
  await using cluster = await startLagging();
  const { kv, admin } = cluster.node("fra");
  await kv.put("sin/é/deleted", "");
  const own = before(cluster, kvService, keys.opOwn);
  await stopCopies(cluster);
  await admin.moveKeys("fra", { prefix: "sin/é/" });
  (await own)(fate);
  const recover = () =>
    recoverAround(cluster, () => Promise.all([kv.put("sin/é/put", ""), kv.delete("sin/é/deleted")]));
  await (fate === "lost" ? reaching(["move: a recovery has undone the hand-over"], recover) : recover)();
  expect((await kv.scan({ prefix: "sin/é/" })).entries.map(({ key }) => key)).toEqual(["sin/é/put"]);
});

for (const missed of ["opSelect", "opHandOver"] as const) {
  slow.test.each([undefined, "lost"] as const)(
    `a log keeps its later records (first missed step: ${missed}, last step: %s)`,
    async (fate) => {
      await using cluster = await startLagging();
      const log = cluster.node("fra").log("a");
      await log.create({ group: "sin" });
      await log.append("old");
      const first = before(cluster, logMoveService, logs[missed]);
      const own = before(cluster, logMoveService, logs.opOwn);
      await cluster.node("fra").admin.moveLogs("fra", { name: "a" });
      const proceed = await first;
      await stopCopies(cluster);
      proceed();
      (await own)(fate);
      await recoverAround(cluster, () => log.append("new"));
      expect((await log.read()).records.map((record) => record.text())).toEqual(["old", "new"]);
    },
  );
}

slow.test("if the survivor has not repeated the hand-over, the repair keeps the later records", async () => {
  await using cluster = await startLagging();
  const node = cluster.node("fra");
  await node.log("a").create({ group: "sin" });
  await node.log("a").append("old");
  const own = before(cluster, logMoveService, logs.opOwn);
  await stopCopies(cluster);
  await node.admin.moveLogs("fra", { name: "a" });
  (await own)();
  await loseSin(cluster);
  await forceUnprepared(cluster);
  await until("the group serves", () => node.kv.put("sin/stays", "").catch(() => null));
  await node.log("a").append("new");
  await node.admin.finishRecovery(["sin"]);
  await movesEnded(cluster);
  await expectFine(cluster);
  const pages = await Promise.all((await node.logs()).map(({ name }) => node.log(name).read()));
  expect(pages.flatMap(({ records }) => records.map((record) => record.text()))).toContain("new");
});

slow.test("no read sees the entries that the source has handed over again", async () => {
  await using cluster = await startLagging();
  await cluster.node("fra").kv.put("sin/t/a", "old");
  const own = before(cluster, kvService, keys.opOwn);
  await stopCopies(cluster);
  await cluster.node("fra").kv.put("sin/t/a", "new", { ttlMs: 600_000 });
  await cluster.node("fra").admin.moveKeys("fra", { prefix: "sin/t/" });
  (await own)();
  await recoverAround(cluster, async () => {
    const { kv } = cluster.node("iad");
    const { position: at } = await kv.read("sin/stays");
    const reads = [{}, { consistency: "local" } as const, { at }].flatMap((options) => [
      kv.get("sin/t/a", options),
      kv.scan({ prefix: "sin/t/", ...options }).then(({ entries }) => entries[0]),
    ]);
    const watch = kv.watch({ prefix: "sin/t/" })[Symbol.asyncIterator]();
    reads.push(watch.next().then(({ value }) => value.entry).finally(() => watch.return!()));
    expect((await Promise.all(reads)).map((entry) => entry?.text())).toEqual(reads.map(() => "new"));
  });
});

slow.test(
  "a watch cannot follow a repeated hand-over that a mover of 0.3.0 has recorded as the original",
  async () => {
    await using cluster = await startLagging();
    const { kv, admin } = cluster.node("fra");
    await kv.put("sin/t/a", "", { ttlMs: 20_000 });
    const own = before(cluster, kvService, keys.opOwn);
    await stopCopies(cluster);
    await admin.moveKeys("fra", { prefix: "sin/t/" });
    (await own)("lost");
    await loseSin(cluster);
    const { replicas } = cluster.at("iad").context;
    // The mover of 0.3.0 asks only whether the source has handed over.
    const { moves } = replicas.kv(sin).machine;
    moves.sourceOf = (move) => moves.hasHandedOver(move) ? sin : null;
    await cluster.node("iad").admin.forceRecovery(["sin"]);
    const { position: after } = await until("the group serves", () => kv.read("sin/stays").catch(() => null));
    // The source deletes it without a change in its history.
    expect(stored(cluster, sin)).toContain("sin/t/a");
    await until("the key expires", () => !stored(cluster, sin).includes("sin/t/a"), 30_000);
    await admin.finishRecovery(["sin"]);
    await movesEnded(cluster);
    expect(await kv.get("sin/t/a")).toBeNull();
    const { history } = cluster.at("fra").context.replicas.kv(fra).machine;
    expect(history.arrivals.after(start, [{ from: "sin/t/", to: "sin/t0" }]).at(-1)!.source).toBe(sin);
    const watch = kv.watch({ prefix: "sin/t/" }, { after })[Symbol.asyncIterator]();
    expect(await watch.next().then(({ value }) => value.kind, ({ code }) => code)).toBe("compacted");
  },
);

/** Only the target has the end of this move. */
async function missHandOver(cluster: Cluster, beforeMove: () => void = () => {}): Promise<void> {
  const { kv, admin } = cluster.node("fra");
  await kv.put("sin/t/deleted", "old");
  const own = before(cluster, kvService, keys.opOwn);
  await cluster.sleep(200);
  cluster.cut(["iad"], ["sin"]);
  beforeMove();
  await admin.moveKeys("fra", { prefix: "sin/t/" });
  (await own)();
  cluster.kill("sin");
  await cluster.sleep(3_000);
}

async function expectDeletionToLast(cluster: Cluster): Promise<void> {
  const { kv, admin } = cluster.node("fra");
  await until("the group serves", () => kv.put("sin/stays", "").catch(() => null));
  await Promise.all([
    kv.delete("sin/t/deleted"),
    cluster.sleep(500).then(() => admin.finishRecovery(["sin"])),
  ]);
  await movesEnded(cluster);
  expect(await kv.get("sin/t/deleted")).toBeNull();
}

slow.test("a survivor that has missed the commit of a move is not forced until it has the configuration", async () => {
  await using cluster = await startLagging();
  const configuration = cluster.at("iad").replicas.find(({ home }) => home === metaId)!;
  await missHandOver(cluster, () => configuration.suspend());
  const force = () => cluster.node("iad").admin.forceRecovery(["sin"]);
  expect(await failure(force())).toMatchObject({
    outcome: "none",
    message: expect.stringContaining("it is not known which data has moved to other groups"),
  });
  configuration.resume();
  await force();
  await expectDeletionToLast(cluster);
});

slow.test(
  "a hand-over that the force has not applied is ordered again",
  reaching(["recovery: a hand-over is ordered after the force"], async () => {
    await using cluster = await startLagging();
    await missHandOver(cluster);
    await forceWithoutHandOvers(cluster);
    await expectDeletionToLast(cluster);
  }),
);

slow.test("a hand-over that keeps failing is reported", async () => {
  await using cluster = await startLagging();
  await missHandOver(cluster);
  const { orderer } = cluster.at("iad").context;
  const propose = orderer.propose.bind(orderer);
  orderer.propose = (group, bytes, refused, ...rest) =>
    group === sin
      ? refused(new CarillonError("disk-full", "Cannot write"))
      : propose(group, bytes, refused, ...rest);
  expect(await failure(forceWithoutHandOvers(cluster))).toMatchObject({
    outcome: "applied",
    message: expect.stringMatching(/group sin may still accept writes .* group fra.*recover --lose sin$/),
  });
});

slow.test(
  "if the configuration may have lost a commit, the target is asked whether it owns the data",
  reaching(["recovery: only the target knows that a move has committed"], async () => {
    await using cluster = await startLagging();
    const node = cluster.node("fra");
    await node.kv.put("sin/t/k", "");
    await node.log("a").create({ group: "sin" });
    const steps = [[kvService, keys], [logMoveService, logs]] as const;
    const handOvers = steps.map(([service, { opHandOver }]) => before(cluster, service, opHandOver));
    await node.admin.moveKeys("fra", { prefix: "sin/t/" });
    await node.admin.moveLogs("fra", { name: "a" });
    const held = await Promise.all(handOvers);
    await cluster.sleep(200);
    const document = (await cluster.at("fra").cluster!.get(documentKey))!.json() as ClusterDocument;
    for (const replica of cluster.at("iad").replicas) if (replica.home === sin) replica.suspend();
    const needed = async (mayLackCommits: boolean) =>
      (await handOversOf(cluster.at("iad").context, sin, {
        document,
        lost: [sin],
        mayLackCommits,
        departures: [],
        options: {},
      }))
        .map(({ service }) => service);
    expect(await needed(true)).toEqual([]);
    for (const proceed of held) proceed();
    await movesEnded(cluster);
    expect([await needed(false), await needed(true)]).toEqual([[], [kvService, logMoveService]]);
  }),
);
