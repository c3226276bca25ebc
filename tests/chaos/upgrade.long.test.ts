/**
 * A cluster of an earlier release is upgraded node by node, and then grows into a second region. All the time it is under
 * load, and a client of that release is among those who use it.
 */
import { expect } from "bun:test";
import type { Carillon } from "../../mod.ts";
import { allServe, clusterConfig, join, newMachine, succeed, voters } from "../harness/operator.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { builtCommand, RealCluster } from "../harness/real_cluster.ts";
import { elapse, until } from "../harness/until.ts";
import { checkNotes } from "./check.ts";
import { acknowledged, startLoad } from "./scenarios.ts";
import { patientMs, peerReleases, reachesLevel, testMs } from "../upgrade/kit.ts";

/** Counts with compare-and-set, and appends each number once. Returns what has to be there in the end. */
async function count(client: Carillon, isOver: () => boolean): Promise<number> {
  let [number, version] = [0, null as string | null];
  while (!isOver()) {
    const idempotencyKey = `count ${number + 1}`;
    const [next, ifVersion] = [`${number + 1}`, version];
    const put = await client.kv.put("counter", next, { ifVersion, idempotencyKey });
    if (!put.ok) throw new Error(`Cannot count beyond ${number}: another client has written the counter`);
    [number, version] = [number + 1, put.version];
    const record = `${number}`;
    await client.log("numbers").append(record, { idempotencyKey: `append ${record}` });
    const read = await client.kv.get("counter");
    expect(read?.text()).toBe(`${number}`);
    await elapse(5, "load pacing");
  }
  return number;
}

for (const { version, commit, level } of peerReleases) {
  needsRelease(commit)(
    `a cluster of ${version} is upgraded under load and grows to five nodes in two regions`,
    async () => {
      await using older = await OlderRelease.of(commit);
      const command = builtCommand();
      await using cluster = await RealCluster.start({ command: [older.executable()] });
      const [n1, n2, n3] = cluster.nodes as [
        typeof cluster.nodes[0],
        typeof cluster.nodes[0],
        typeof cluster.nodes[0],
      ];
      for (const node of cluster.nodes) await reachesLevel(node, level);
      const load = await startLoad(cluster, 5);
      const library = await older.library();
      await using client = await library.open(cluster.nodes.map(({ url }) => url));
      await client.log("numbers").create();
      let isOver = false;
      const counted = count(client, () => isOver);
      // Its failure is reported when it is awaited.
      counted.catch(() => {});

      for (const node of [n1, n2, n3]) {
        node.signal("SIGTERM");
        expect(await node.exited()).toBe(0);
        node.start(command);
        await node.ready();
        await acknowledged(cluster, load, 50, patientMs);
      }

      for (const name of ["n4", "n5"]) {
        const node = await newMachine(cluster, name, { command });
        await join(n1, node, { region: "second" });
        await node.ready();
      }
      await succeed(n1, "groups set main --acceptors n1,n2,n3,n4,n5");
      load.move(cluster.nodes.map(({ url }) => url));
      await acknowledged(cluster, load, 200, patientMs);
      expect(await voters(cluster)).toBe("n1,n2,n3,n4,n5");
      expect((await clusterConfig(n1)).nodes.map(({ region }) => region)).toEqual([
        "local",
        "local",
        "local",
        "second",
        "second",
      ]);

      await until(
        "the client has counted",
        async () => Number((await client.kv.get("counter"))?.text()) > 50,
        patientMs,
      );
      isOver = true;
      const numbers = await counted;
      expect(numbers).toBeGreaterThan(50);
      const { records, tail } = await client.log("numbers").read({ from: 0, limit: 1_000 });
      expect(tail).toBe(numbers);
      expect(records.map((record) => record.text())).toEqual(
        Array.from({ length: Math.min(numbers, 1_000) }, (_, index) => `${index + 1}`),
      );
      await load.stop();
      await checkNotes(cluster.nodes, load.notes);
      await allServe(cluster, "upgraded");
    },
    testMs,
  );
}
