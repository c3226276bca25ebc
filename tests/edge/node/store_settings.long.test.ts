/** The largest value passes every layer, also at nodes that would not accept it themselves. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { open } from "../../../mod.ts";
import { runProgram } from "../../harness/program.ts";
import { RealCluster } from "../../harness/real_cluster.ts";
import { until } from "../../harness/until.ts";

const bytes = Uint8Array.from({ length: 1_792 << 10 }, (_, at) => at % 251);
const isIt = (found: { bytes(): Uint8Array } | null | undefined): boolean =>
  Buffer.from(bytes).equals(found!.bytes());

test(
  "values of store.valueKb are replicated, watched, moved, kept across a restart, backed up and restored",
  async () => {
    await using cluster = await RealCluster.start({
      beforeStart: ([first]) => Promise.resolve(void (first!.env = { CARILLON_STORE_VALUE_KB: "1792" })),
    });
    const [wide, narrow] = cluster.nodes.map(({ url }) => url) as [string, string];
    await using a = await open(wide);
    await using b = await open(narrow);
    await expect(b.kv.put("k", bytes)).rejects.toMatchObject({
      code: "too-large",
      facts: { limit: 1 << 20 },
    });
    await expect(a.kv.put("k", new Uint8Array(bytes.length + 1))).rejects.toMatchObject({
      code: "too-large",
    });
    const { position } = await a.kv.count();
    await a.log("large").create();
    await a.log("large").appendAll([bytes]);
    await a.kv.put("k".repeat(2_176), bytes);
    await a.txn().put("z", bytes).commit();
    for await (const change of b.kv.watch({ key: "z" }, { after: position })) {
      expect(change.kind === "put" && isIt(change.entry)).toBe(true);
      break;
    }
    await a.admin.addGroup("other", { acceptors: ["n1", "n2", "n3"] });
    await b.admin.moveKeys("other", { from: "m" });
    await until("the keys have moved", async () => (await b.admin.config()).pending.length === 0, 30_000);
    for (const node of cluster.nodes) node.signal("SIGTERM");
    for (const node of cluster.nodes) await node.exited();
    for (const node of cluster.nodes) node.start();
    await cluster.ready();
    expect((await b.kv.scan()).entries.map(isIt)).toEqual([true, true]);

    const file = join(cluster.directory, "backup");
    expect(await runProgram(["backup", "save", file], { env: { CARILLON_URL: narrow } })).toMatchObject({
      code: 0,
    });
    await using target = await open({ http: { host: "127.0.0.1", port: 0 }, store: { valueKb: 1_792 } });
    expect(await runProgram(["backup", "restore", file], { env: { CARILLON_URL: target.url! } }))
      .toMatchObject({ code: 0 });
    expect([...(await target.kv.scan()).entries, ...(await target.log("large").read()).records].map(isIt))
      .toEqual([true, true, true]);
  },
  120_000,
);
