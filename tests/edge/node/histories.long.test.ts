/** Journals that lost their newest records: the quorum's history wins, and the third node rolls back to it. */
import { expect, test } from "bun:test";
import { cp, readdir, rm } from "node:fs/promises";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { formatPosition } from "../../../core/position.ts";
import { until } from "../../harness/until.ts";
import { again, digests, inDirectory, Node, topologyOf, write } from "../storage/checkpoints/kit.ts";

const group = (node: Node) => node.running.view().groups[0]!;

test(
  "two of three nodes return with older disks, and the third rolls back what only it has decided",
  async () => {
    await inDirectory(async (directory) => {
      const topology = await topologyOf(3);
      const start = (self: number): Promise<Node> => Node.start(topology, self, directory, "sync");
      const folder = (self: number): string => join(directory, `n${self}`);
      const first = await Promise.all([1, 2, 3].map(start));
      await write(first[0]!, 0, 60);
      for (const node of first) await node.stop();
      for (const self of [1, 2]) await cp(folder(self), `${folder(self)}.before`, { recursive: true });

      const second = await Promise.all([1, 2, 3].map(start));
      const lost = await again(() => second[0]!.services.kv.put("lost", "acknowledged"));
      await write(second[0]!, 60, 100);
      for (const node of second) {
        expect((await again(() => node.services.kv.get("lost")))?.text()).toBe("acknowledged");
      }
      for (const node of second) await node.stop();

      // Power fails, and two disks lose everything from the second run.
      for (const self of [1, 2]) await putBack(folder(self));
      const quorum = await Promise.all([1, 2].map(start));
      await again(() => quorum[0]!.services.kv.put("after", "the loss"));
      const third = await start(3);
      await until(
        "n3 hears that a quorum has decided something else",
        () => group(third).isDiverged || group(third).abandoned !== null,
      );
      await until(
        "it has taken over what they have",
        () => group(third).abandoned !== null && group(third).voting,
      );
      for (const node of [...quorum, third]) {
        expect([
          await again(() => node.services.kv.get("lost")),
          (await again(() => node.services.kv.get("after")))?.text(),
        ]).toEqual([
          null,
          "the loss",
        ]);
      }
      await write(third, 200, 40);
      for (const node of quorum) await again(() => node.services.kv.get("key/1"));
      expect(digests(third)).toEqual(digests(quorum[0]!));
      expect(group(third).abandoned).toMatchObject({ number: 1 });
      expect(lost.ok && formatPosition(group(third).abandoned!.behind) < lost.version).toBe(true);
      expect(lost.ok && formatPosition(group(third).abandoned!.upTo) > lost.version).toBe(true);
      // A peer learns of the rollback from the next consistency probe, up to a second later.
      await until("no peer lists n3", () => quorum.every((node) => group(node).divergent.length === 0));
      for (const node of [...quorum, third]) {
        expect([group(node).divergent, group(node).isDiverged]).toEqual([[], false]);
      }
      const expected = digests(third);
      for (const node of [...quorum, third]) await node.stop();

      // Nothing that was rolled back remains on its disk either.
      const restarted = await Promise.all([1, 2, 3].map(start));
      for (const node of restarted) expect(await again(() => node.services.kv.get("lost"))).toBe(null);
      // A peer serves the reads of a node that has yet to learn its last decision again.
      await until(
        "all have their state back",
        () => restarted.every((node) => Bun.deepEquals(digests(node), expected)),
      );
      for (const node of restarted) await node.stop();
    });
  },
);

/** Restores into the existing directory and superblock, because copies of them are rejected. */
async function putBack(folder: string): Promise<void> {
  for (const name of await readdir(folder)) if (name !== "superblock") await rm(join(folder, name));
  for (const name of await readdir(`${folder}.before`)) {
    writeFileSync(join(folder, name), readFileSync(join(`${folder}.before`, name)));
  }
}
