/** Multi-group commands on whole nodes with disks, of which none has all groups. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { type RegionalOptions, startRegional } from "../../harness/regional_cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { inDirectory } from "../storage/checkpoints/kit.ts";

const regions = ["ap", "eu", "us"];
const secret = (region: string): string => `SECRET-OF-${region}`;

/** The node's files that contain the text. Files may be deleted meanwhile. */
function filesWith(directory: string, text: string): string[] {
  return readdirSync(directory, { recursive: true, withFileTypes: true }).filter((entry) => {
    try {
      return entry.isFile() && readFileSync(join(entry.parentPath, entry.name)).includes(text);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
      return false;
    }
  }).map(({ name }) => name);
}

slow.test(
  "keys and values reach no file of another region, whichever node takes the request",
  () =>
    inDirectory(async (directory) => {
      const options: RegionalOptions["options"] = (name) => ({
        data: join(directory, name),
        checkpoints: { everyMs: 100, restMs: 0, lookMs: 50 },
      });
      // The witness has all groups, so it proposes the parts itself.
      await using cluster = await startRegional({ hasWitness: true, options });
      for (const region of regions) await cluster.node("all").log(region).create({ group: region });
      const write = async (name: string, round: string): Promise<void> => {
        const node = await cluster.client(name);
        const keyOf = (region: string): string => `${region}/${secret(region)}/${name}/${round}`;
        for (const region of regions) {
          await node.kv.put(keyOf(region), secret(region), { idempotencyKey: `put ${name} ${round}` });
        }
        const keyed = () =>
          node.txn().checkValue(keyOf("eu"), secret("eu")).put(keyOf("us"), `${secret("us")}!`).append(
            "eu",
            secret("eu"),
          )
            .sum(`${keyOf("ap")}/sum`).commit({ idempotencyKey: `${name} ${round}` });
        const first = await keyed();
        expect([first.ok, await keyed()]).toEqual([true, { ...first, replayed: true }]);
        const refused = node.txn().check(keyOf("eu"), null).put(keyOf("us"), secret("us"));
        expect(await refused.commit({ idempotencyKey: `no ${name} ${round}` })).toMatchObject({ ok: false });
        const read = await node.txn().get(keyOf("us")).list(keyOf("eu")).commit();
        expect(read.ok && [read.results[0].entry!.text(), read.results[1].entries[0]!.text()]).toEqual([
          `${secret("us")}!`,
          secret("eu"),
        ]);
      };
      const check = (): void => {
        for (const home of regions) {
          const holders = regions.filter((region) =>
            filesWith(join(directory, `${region}1`), secret(home)).length > 0
          );
          expect(holders).toEqual([home]);
        }
      };
      await Promise.all(cluster.names.map((name) => write(name, "first")));
      check();
      for (const region of regions) {
        await until(`${region} has a checkpoint with its keys`, () =>
          filesWith(join(directory, `${region}1`), "all first").some((name) =>
            name.includes("checkpoint")
          ));
      }
      // A node that has just started does not know yet that all nodes run this release.
      await cluster.stop("all");
      await cluster.open("all");
      await Promise.all(cluster.names.map((name) => write(name, "second")));
      await cluster.stop(...cluster.names);
      check();
    }),
  120_000,
);

test(
  "appends, messages, queues and large reads work through a node that has none of their groups",
  async () => {
    await using cluster = await startRegional({ hasWitness: true });
    const [ap, eu, us, all] = [
      cluster.node("ap1"),
      cluster.node("eu1"),
      cluster.node("us1"),
      cluster.node("all"),
    ];
    await eu.log("first").create({ group: "eu" });
    await us.log("second").create({ group: "us" });
    await us.log("second").append("earlier");
    const append = (node = ap) => node.append(["second", "first"], ["a"], { idempotencyKey: "append" });
    const parts = await append();
    expect(parts).toMatchObject([{ log: "second", first: 1 }, { log: "first", first: 0 }]);
    for (const node of [us, all]) {
      expect(await append(node)).toEqual(
        parts.map((part) => ({ ...part, replayed: true })),
      );
    }
    expect((await eu.log("first").consumer("worker").take()).jobs.map((job) => job.text())).toEqual(["a"]);

    // The entry node's catalog may still have the deleted log.
    await us.log("second").delete();
    await expect(ap.append(["first", "second"], ["b"])).rejects.toMatchObject({
      code: "not-found",
      outcome: "none",
    });
    await eu.log("second").create({ group: "eu" });
    expect(await ap.txn().append("second", "c").put("us/a", "").commit()).toMatchObject({
      results: [{ offset: 0 }, {}],
    });

    const after = parts[0]!.position;
    const positions = [await ap.multicast(["eu", "us"], "both"), await ap.multicast(["us"], "one")].map((
      { position },
    ) => position);
    const heard: string[] = [];
    for await (const event of all.deliveries(["eu", "us"], { after })) {
      if (event.kind === "message" && heard.push(event.position) === 2) break;
    }
    expect(heard).toEqual(positions);

    const value = "x".repeat(1_000_000);
    for (let n = 0; n < 6; n++) await us.kv.put(`us/large/${n}`, value);
    const read = await ap.txn().list("us/large/").put("eu/large", value).commit({ timeoutMs: 50_000 });
    const listed = read.ok ? read.results[0] : undefined;
    expect(listed?.kind === "list" && listed.entries.map((entry) => entry.text() === value)).toEqual(
      Array(6).fill(true),
    );
  },
  120_000,
);
