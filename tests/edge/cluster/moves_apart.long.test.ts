/** Keys and logs move between whole nodes of which none has two groups. */
import { afterEach, expect, test } from "bun:test";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { CarillonWithAdmin } from "../../../mod.ts";
import { logsPerBatch } from "../../../services/move/logs/mover.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { elapse, until } from "../../harness/until.ts";

const marker = "stays-out-of-third-regions";
const patient = { timeoutMs: 30_000 };
let root = "";
afterEach(() => rmSync(root, { recursive: true, force: true }));

function start(): Promise<Cluster> {
  root = mkdtempSync(join(tmpdir(), "carillon-moves-"));
  return startRegional({
    regions: { ap: 1, eu: 1, us: 1 },
    options: (name) => ({ data: join(root, name) }),
  });
}

function hasMarker(node: string): boolean {
  return readdirSync(join(root, node), { recursive: true, withFileTypes: true })
    .some((file) => file.isFile() && readFileSync(join(file.parentPath, file.name)).includes(marker));
}

function movesEnd({ admin }: CarillonWithAdmin): Promise<unknown> {
  return until("all moves have ended", async () => {
    const { moves, logMoves } = await admin.config();
    return moves!.length + logMoves!.length === 0;
  }, 45_000);
}

test(
  "a prefix moves with its logs under load, without a failed request or a copy on a third node",
  async () => {
    await using cluster = await start();
    const [third, source] = [await cluster.client("ap1"), cluster.node("eu1")];
    const jobs = source.log("eu/t/jobs");
    await Promise.all([jobs.create(), source.log("us/copies").create()]);
    const counted = await source.kv.increment("eu/t/count", 1, { idempotencyKey: "once" });
    const { expiresAtMs } = await source.kv.put("eu/t/ttl", marker, { ttlMs: 600_000 })
      .then(() => source.kv.get("eu/t/ttl")).then((entry) => entry!);

    const stop = new AbortController();
    const [tailed, worked]: [string[], string[]] = [[], []];
    const tail = async (): Promise<void> => {
      for await (
        const record of jobs.tail({ from: 0 })
      ) if (tailed.push(record.text()) && record.text() === "last") return;
    };
    const work = async (): Promise<void> => {
      for await (const job of third.log(jobs.name).consume("worker", { leaseMs: 600_000 })) {
        worked.push(job.text());
        await job.done();
        if (job.text() === "last") return;
      }
    };
    const write = async (
      node: Pick<CarillonWithAdmin, "kv" | "log" | "txn" | "append">,
      key: string,
    ): Promise<number> => {
      let count = 0;
      for (; !stop.signal.aborted; count++) {
        await node.kv.put(key, `${marker} ${count}`, patient);
        const text = `${marker} ${key} ${count}`;
        if (count % 3 === 0) await node.log(jobs.name).append(text, patient);
        else if (count % 3 === 1) await node.txn().sum("ap/count").append(jobs.name, text).commit(patient);
        else await node.append([jobs.name, "us/copies"], [text], patient);
        await node.log(jobs.name).read({ from: "tail-1", waitMs: 20, ...patient });
        await elapse(20, "the pace of a writer");
      }
      return count;
    };
    const users = Promise.all([
      write(source, "eu/t/a"),
      write(third, "eu/t/b"),
      write(cluster.node("us1"), "eu/t/c"),
    ]);
    const readers = Promise.all([tail(), work()]);
    const move = async (): Promise<void> => {
      await until("records arrive", () => tailed.length > 3);
      await third.admin.moveKeys("us", { prefix: "eu/t/" });
      await movesEnd(third);
      const before = tailed.length;
      await until("the tail continues", () => tailed.length > before + 3);
    };
    const [counts] = await Promise.all([users, move().finally(() => stop.abort())]);
    await jobs.append("last");
    await readers;

    const texts = (await third.log(jobs.name).read({ limit: 1_000 })).records.map((record) => record.text());
    expect(new Set(texts).size).toBe(counts[0] + counts[1] + counts[2] + 1);
    expect([tailed, worked]).toEqual([texts, texts]);
    expect((await third.logs()).map(({ group }) => group)).toEqual(["us", "us"]);
    expect((await third.kv.get("eu/t/a"))!.text()).toBe(`${marker} ${counts[0] - 1}`);
    expect(await third.kv.get("eu/t/ttl")).toMatchObject({ expiresAtMs });
    expect(await third.kv.increment("eu/t/count", 1, { idempotencyKey: "once" })).toEqual({
      ...counted,
      replayed: true,
    });
    await cluster.stop(...cluster.names);
    expect(["ap1", "us1"].map(hasMarker)).toEqual([false, true]);
  },
  120_000,
);

test(
  "moves to a lost group can be cancelled, and a group is emptied and removed across a restart of its driver",
  async () => {
    await using cluster = await start();
    const third = await cluster.client("ap1");
    const { admin } = third;
    const names = Array.from({ length: logsPerBatch + 1 }, (_, index) => `us/${index}`);
    await Promise.all(names.map((name) => cluster.node("us1").log(name).create(patient)));
    await third.log("us/0").append("record");
    await third.kv.put("us/key", "value");

    await cluster.stop("eu1");
    await admin.moveKeys("eu", { prefix: "us/" });
    await admin.moveLogs("eu", { name: "us/0" });
    await until(
      "the status names the lost group",
      async () => (await admin.config()).logMoves!.at(-1)!.blockedBy.join() === "eu",
    );
    await admin.cancelMoves("eu", {});
    await admin.cancelLogMoves("eu", {});
    await third.log("us/0").append("during");
    await cluster.open("eu1");
    await movesEnd(third);
    expect(await third.log("us/0").info()).toMatchObject({ group: "us", next: 2 });

    await admin.moveKeys("eu", { from: "us/" });
    await movesEnd(third);
    await expect(admin.removeGroup("us")).rejects.toThrow("try: carillon log move ap --source us");
    await admin.moveLogs("eu", { source: "us" });
    await cluster.stop("us1");
    await cluster.open("us1");
    await movesEnd(third);
    await admin.removeGroup("us");
    await until("the group is removed", async () => (await admin.config()).groups.length === 2, 45_000);
    expect((await cluster.node("us1").logs()).map(({ group }) => group)).toEqual(names.map(() => "eu"));
    expect([(await third.kv.get("us/key"))!.text(), (await third.log("us/0").info()).next]).toEqual([
      "value",
      2,
    ]);
  },
  120_000,
);
