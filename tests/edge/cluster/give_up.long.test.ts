/** A region is lost with the only copies of its group, and given up: whole nodes in virtual time, each with one group. */
import { expect, spyOn, test } from "bun:test";
import type { NodeId } from "../../../core/ids.ts";
import type { ClusterControl } from "../../../edge/cluster/control.ts";
import { HostOrderer } from "../../../edge/node/host/orderer.ts";
import { baseLevel, currentLevel } from "../../../services/call/levels/command_levels.ts";
import { parkingService } from "../../../services/machines/command.ts";
import { arbiters, withArbiters } from "../../harness/arbiter.ts";
import { Cluster } from "../../harness/cluster.ts";
import { atLevel, levels } from "../../harness/held.ts";
import { nodesOf, prefixOf, regionalTopology, regionOf } from "../../harness/virtual_regions.ts";

const namesOf = (region: number): string[] => nodesOf(region).map((node) => `n${node}`);
const first = (region: number): NodeId => nodesOf(region)[0]!;

async function run(
  regions: number,
  act: (cluster: Cluster) => Promise<void>,
  { level = currentLevel, hasArbiters = false }: { readonly level?: number; readonly hasArbiters?: boolean } =
    {},
): Promise<void> {
  const delayMs = (a: NodeId, b: NodeId): number => regionOf(a) === regionOf(b) ? 0.25 : 40;
  const topology = regionalTopology(regions);
  await using cluster = await Cluster.start(hasArbiters ? withArbiters(topology) : topology, {
    delayMs,
    hasPageCache: true,
    ...atLevel(level),
  });
  await cluster.sleep(5_000);
  await act(cluster);
}

/** Writes the key `name` in each region. Resolves to whether that was acknowledged. */
function write(
  cluster: Cluster,
  node: NodeId,
  regions: readonly number[],
  name: string,
): Promise<boolean> {
  const txn = regions.reduce((all, region) => all.put(prefixOf(region) + name, name), cluster.at(node).txn());
  return txn.commit().then(({ ok }) => ok, () => false);
}

/** Whether each replica of the regions has the key. */
function copies(cluster: Cluster, regions: readonly number[], name: string): Promise<boolean[]> {
  return Promise.all(
    regions.flatMap((region) =>
      nodesOf(region).map(async (node) => await cluster.at(node).kv.get(prefixOf(region) + name) !== null)
    ),
  );
}

/** The steps of `carillon recover --lose … --give-up …`. Any `arbiters` are lost too. */
async function giveUp(cluster: Cluster, region: number, at: NodeId): Promise<void> {
  const lost = [...namesOf(region), ...arbiters.filter((name) => cluster.names.includes(name))];
  await cluster.sleep(5_000);
  const control = cluster.control(at);
  await control.recovery.surveyLosses();
  for (const { by } of control.recovery.losses()) {
    await cluster.control(Number(by.slice(1))).recovery.recover(lost, [`r${region}`]);
    await cluster.sleep(2_000);
  }
  await control.recovery.giveUp(lost, [`r${region}`]);
}

async function finished(cluster: Cluster, control: ClusterControl): Promise<void> {
  for (let polls = 0; polls < 40 && control.config().pending.length > 0; polls++) await cluster.sleep(500);
  await cluster.sleep(4_000);
  expect(control.config()).toMatchObject({ pending: [], moves: [], logMoves: [] });
}

test.each(levels)(
  "a command that one surviving group has executed commits in the other (level %d)",
  (level) =>
    run(3, async (cluster) => {
      await write(cluster, 1, [0, 1, 2], "warm");
      cluster.cut(nodesOf(1), nodesOf(2));
      expect(await write(cluster, 1, [0, 1, 2], "split")).toBe(true);
      await cluster.sleep(500);
      cluster.partition(nodesOf(2));
      await cluster.sleep(2_000);
      expect(await copies(cluster, [0], "split")).toEqual([true, true, true]);
      expect(cluster.at(4).blocked()).toHaveLength(level === baseLevel ? 1 : 0);
      await giveUp(cluster, 2, 1);
      await finished(cluster, cluster.control(1));
      expect(await copies(cluster, [0, 1], "split")).not.toContain(false);
    }, { level }),
  60_000,
);

test.each(levels)(
  "no group aborts a command while a node has yet to log its commit (level %d)",
  (level) =>
    run(3, async (cluster) => {
      await write(cluster, 1, [0, 1, 2], "warm");
      await cluster.sleep(500);
      cluster.cut(nodesOf(1), nodesOf(2));
      const { propose } = HostOrderer.prototype;
      using held = spyOn(HostOrderer.prototype, "propose").mockImplementation(
        function (this: HostOrderer, group, payload, ...rest) {
          if (group !== 1 || payload[0] !== parkingService) propose.call(this, group, payload, ...rest);
        },
      );
      expect(await write(cluster, 1, [0, 1, 2], "late")).toBe(true);
      await cluster.sleep(1_000);
      cluster.partition(nodesOf(2));
      await giveUp(cluster, 2, 1);
      await cluster.sleep(6_000);
      // If the groups prepare it, the arbiter keeps the commit for them.
      expect(cluster.control(1).config().pending).toEqual(
        level === baseLevel ? ["giving up group r2 waits for n1, n2, n3"] : [],
      );
      held.mockRestore();
      await finished(cluster, cluster.control(1));
      expect(await copies(cluster, [0, 1], "late")).not.toContain(false);
    }, { level }),
  60_000,
);

// The first region has the first group, and the coordinator of the configuration group.
test.each([[0, baseLevel, false], [2, baseLevel, false], [0, currentLevel, false], [2, currentLevel, true]])(
  "the cluster continues without region %d, which was lost under load (level %d, with the arbiter: %p)",
  (lost, level, hasArbiters) =>
    run(3, async (cluster) => {
      const [a, b] = [0, 1, 2].filter((region) => region !== lost) as [number, number];
      const [near, far] = [cluster.at(first(a)), cluster.at(first(b))];
      const [log, kept] = [`${prefixOf(lost)}log`, `${prefixOf(a)}log`];
      for (const name of [log, kept]) await near.log(name).create().then(() => near.log(name).append("old"));
      for (const region of [0, 1, 2]) await write(cluster, first(region), [0, 1, 2], "old");
      const writes: { regions: number[]; name: string }[] = [];
      const acknowledged = new Set<string>();
      for (let turn = 0; turn < 36; turn++) {
        const one = { regions: [[a, b], [a], [b], [a, b]][turn % 4]!, name: `key${turn}` };
        writes.push(one);
        void write(cluster, first(turn % 3), [...one.regions, lost], one.name).then((ok) =>
          ok && acknowledged.add(one.name)
        );
        await cluster.sleep(7);
        // The survivors lose the region at different times.
        if (turn === 24) cluster.cut(nodesOf(lost), nodesOf(b));
      }
      const mend = cluster.partition([...nodesOf(lost), ...hasArbiters ? arbiters : []]);
      await cluster.sleep(3_000);
      const isBlocked = level === baseLevel || hasArbiters;
      expect([near, far].map((node) => node.blocked().length > 0)).toEqual([isBlocked, isBlocked]);
      await giveUp(cluster, lost, first(b));
      await finished(cluster, cluster.control(first(b)));

      const outcomes = new Set<boolean>();
      for (const { regions, name } of writes) {
        const found = new Set(await copies(cluster, regions, name));
        expect([name, found.size]).toEqual([name, 1]);
        // If votes alone decide, only the lost region may have had them all.
        if (level !== baseLevel && acknowledged.has(name)) expect([name, ...found]).toEqual([name, true]);
        outcomes.add(found.has(true));
      }
      expect(outcomes.size).toBe(2);
      const { nodes, groups } = cluster.control(first(a)).config();
      expect(nodes.map(({ name }) => name)).toEqual([...namesOf(a), ...namesOf(b)]);
      expect(groups[lost]).toMatchObject({ name: `r${lost}`, id: 4, learners: namesOf(b) });
      const keys = async (): Promise<string[]> =>
        (await near.kv.scan({ limit: 1_000 })).entries.map(({ key }) => key).filter((key) =>
          !key.includes("key")
        );
      expect(await keys()).toEqual([a, b].map((region) => `${prefixOf(region)}old`));
      expect((await far.logs()).map(({ name }) => name)).toEqual([kept]);
      expect(await near.log(log).create()).toMatchObject({ created: true, group: `r${lost}`, next: 0 });
      expect(await write(cluster, first(a), [0, 1, 2], "new")).toBe(true);

      // The region returns with its state and its own quorum.
      const before = await keys();
      mend();
      await cluster.sleep(3_000);
      expect(await write(cluster, first(lost), [0, 1, 2], "stale")).toBe(false);
      expect(await keys()).toEqual(before);
      expect([...near.blocked(), ...far.blocked()]).toEqual([]);
    }, { level, hasArbiters }),
  120_000,
);

// The commit reaches the driver in the lost region after 40 ms, and its next step reaches the target after 80.
test.each([["start", 0], ["commit", 0], ["commit", 130]])(
  "moves end if the region is lost after their %s and %d ms",
  (stage, afterMs) =>
    run(3, async (cluster) => {
      const { kv } = cluster.at(1);
      const [coming, going] = ["001/to/", "002/from/"];
      for (const prefix of [coming, going]) {
        await kv.put(`${prefix}key`, "old");
        await cluster.at(1).log(`${prefix}log`).create();
      }
      const control = cluster.control(1);
      await Promise.all([
        control.movePrefix(coming, "r2", false),
        cluster.control(4).movePrefix(going, "r1", false),
      ]);
      const isCancellable = (): boolean =>
        control.config().moves!.find(({ from }) => from === going)!.cancellable;
      await cluster.sleep(150);
      while (stage === "commit" && isCancellable()) await cluster.sleep(5);
      await cluster.sleep(afterMs);
      cluster.partition(nodesOf(2));
      await cluster.sleep(3_000);
      const hasLeft = control.groupsOfKeys()(`${coming}key`) === "r2";
      expect(control.config().logMoves).not.toEqual([]);
      await giveUp(cluster, 2, 1);
      await finished(cluster, control);
      expect((await kv.get(`${coming}key`))?.text()).toBe(hasLeft ? undefined : "old");
      for (const prefix of [coming, going]) {
        await kv.put(`${prefix}key`, "new");
        expect((await cluster.at(4).kv.get(`${prefix}key`))?.text()).toBe("new");
        await cluster.at(1).log(`${prefix}log`).create();
        await cluster.at(4).log(`${prefix}log`).append("new");
      }
    }),
  60_000,
);

test(
  "a region that had the majority of the configuration group can be given up",
  () =>
    run(2, async (cluster) => {
      cluster.partition(nodesOf(0));
      await giveUp(cluster, 0, 4);
      await finished(cluster, cluster.control(4));
      expect(await write(cluster, 5, [0, 1], "new")).toBe(true);
    }),
  60_000,
);
