/** A cluster of c2bd5cb is upgraded, and then its logs outlast the first group. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { accepted, restart, stop, testMs } from "./kit.ts";

const groups = [
  '[groups.first]\nacceptors = ["n1"]\nkeys = { to = "m" }',
  '[groups.second]\nacceptors = ["n2"]\nkeys = { from = "m" }',
  '[groups.third]\nacceptors = ["n3"]',
];

needsRelease("c2bd5cb")(
  "logs of c2bd5cb are kept, and new ones need no first group",
  async () => {
    await using older = await OlderRelease.of("c2bd5cb");
    await using cluster = await RealCluster.start({ command: older!.command, groups });
    const [n1, n2, n3] = cluster.nodes as [RealNode, RealNode, RealNode];
    {
      await using earlier = await (await older.library()).open(n2.url);
      const log = earlier.log("old");
      await accepted(() => log.create({ group: "third" }));
      await accepted(() => log.delete({ idempotencyKey: "once" }));
      await accepted(() => log.create({ group: "second", retention: { records: 9 } }));
    }
    await restart(cluster.nodes);
    await using client = await open(n2.url);
    const old = client.log("old");
    // These are created while the catalog moves.
    for (const node of cluster.nodes) {
      await accepted(() => client.log(`at-${node.name}`).create({ group: "second" }));
    }
    const { body } = await fetch(`${n3.url}/v1/order?groups=first&after=${"0".repeat(20)}`);
    for await (const text of body!.pipeThrough(new TextDecoderStream())) {
      if (text.includes("move-catalog")) {
        break;
      }
    }
    // This one completes the move, if that is still under way.
    await accepted(() => client.log("moved").create({ group: "second" }));
    expect(await accepted(() => old.delete({ idempotencyKey: "once" }))).toMatchObject({ replayed: true });

    await n1.kill();
    await stop(n3);
    n3.start();
    await until("n3 serves the log", () => fetch(`${n3.url}/v1/logs/old`).then(({ ok }) => ok, () => false));
    await using restarted = await open(n3.url);
    expect(await accepted(() => restarted.log("new").create())).toMatchObject({
      created: true,
      group: "third",
    });
    expect(await accepted(() => client.log("new").append("x"))).toMatchObject({ ok: true });
    expect(await accepted(() => restarted.log("moved").delete({ idempotencyKey: "twice" }))).toMatchObject({
      existed: true,
    });
    expect(await accepted(() => restarted.logs())).toMatchObject([
      { name: "at-n1" },
      { name: "at-n2" },
      { name: "at-n3" },
      { name: "new", next: 1 },
      { name: "old", group: "second", generation: 1, retention: { records: 9 } },
    ]);
  },
  testMs,
);
