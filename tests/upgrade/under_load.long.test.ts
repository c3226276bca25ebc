/** The executable of the previous release is upgraded under a hold, rolled back, and upgraded for good, all under load. */
import { afterAll, expect } from "bun:test";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { checkNotes } from "../chaos/check.ts";
import { acknowledged, startLoad } from "../chaos/scenarios.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { clusterConfig } from "../harness/operator.ts";
import { runProgram } from "../harness/program.ts";
import { RealCluster } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import {
  allLinked,
  current,
  patientMs,
  peerReleases,
  reachesLevel,
  restart,
  statusAt,
  testMs,
} from "./kit.ts";

const [{ version, commit, level }] = peerReleases;
const groups = ['[groups.main]\nkeys = { to = "x" }', '[groups.second]\nkeys = { from = "x" }'];

const cases = [
  { name: "a cluster that only its files define", durability: "sync", moves: false },
  { name: "an async cluster whose keys move at each step", durability: "async", moves: true },
] as const;

let built: Promise<{ older: OlderRelease; executable: string }> | undefined;
afterAll(async () => await (await built)?.older[Symbol.asyncDispose]());

for (const { name, durability, moves } of cases) {
  needsRelease(commit)(`${name} loses no acknowledged write from ${version} and back`, async () => {
    built ??= OlderRelease.of(commit).then((older) => ({ older, executable: older.executable() }));
    const { older, executable } = await built;
    await using cluster = await RealCluster.start({ command: [executable], durability, groups });
    const { nodes } = cluster;
    const first = nodes[0]!;
    for (const node of nodes) await reachesLevel(node, level);
    await allLinked(nodes);
    await using client = await (await older.library()).open(nodes.map(({ url }) => url));
    const load = await startLoad(cluster, 20);
    await using _ = { [Symbol.asyncDispose]: () => load.stop() };
    const patient = { timeoutMs: patientMs };

    let steps = 0;
    /** A move is under way while each node restarts. */
    const roll = async (command: readonly string[]): Promise<void> => {
      for (const node of nodes) {
        if (moves) {
          await client.admin.moveKeys(steps % 2 === 0 ? "second" : "main", { prefix: "once/" }, patient);
        }
        await restart([node], command);
        await acknowledged(cluster, load, 50, patientMs);
        await until(
          "the move has ended",
          async () => (await clusterConfig(first)).pending.length === 0,
          patientMs,
        );
        expect(await client.kv.increment("steps", 1, patient)).toMatchObject({ value: ++steps });
      }
    };

    expect(await runProgram(["upgrade", "hold", first.directory])).toMatchObject({ code: 0 });
    await roll(current);
    for (const node of nodes) {
      await until(`${node.name} holds`, async () => (await statusAt(node))?.heldLevel === level, patientMs);
    }
    await roll([executable]);
    // The previous release now runs with the configuration that this one has stored.
    if (!moves) expect((await clusterConfig(first)).version).toBe(1);
    await roll(current);
    await allLinked(nodes);
    expect(await runProgram(["upgrade", "finish", "--url", first.url])).toMatchObject({ code: 0 });
    for (const node of nodes) await reachesLevel(node, currentLevel);
    await roll(current);

    await load.stop();
    await checkNotes(nodes, load.notes);
    expect(nodes.map(({ output }) => output).join()).not.toMatch(/damaged|diverged/);
  }, testMs);
}
