/** History outlasts restarts, lost disks and damage, on whole nodes. */
import { expect, spyOn, test } from "bun:test";
import { cpSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Exchange } from "../../../edge/storage/checkpoints/exchange.ts";
import type { Kv } from "../../../mod.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { sample } from "../../harness/exhaustive.ts";
import { failure } from "../../harness/failure.ts";
import { runProgram } from "../../harness/program.ts";
import { slow } from "../../harness/slow.ts";

function start(nodes: number, durability: "sync" | "async" = "sync"): Promise<Cluster> {
  const names = Array.from({ length: nodes }, (_, n) => ({ name: `n${n + 1}` }));
  return Cluster.start(withMeta(parseTopology({ nodes: names })), {
    durability,
    limits: { sparseIndexEvery: 16, retainBytes: 10_000, suffixBytes: 10_000 },
    serviceLimits: { dataFileBytes: 100_000 },
    options: () => ({ checkpoints: { everyMs: 2_000, wantedMs: 1_000 } }),
  });
}

async function changesAfter(kv: Kv, prefix: string, after: string): Promise<string[]> {
  const changes: string[] = [];
  for await (const change of kv.watch({ prefix }, { after })) {
    if (change.kind === "caught-up") break;
    changes.push(change.kind === "put" ? change.entry.text() : `-${change.key}`);
  }
  return changes;
}

slow.test.each(sample(1, ["sync", "async"] as const))(
  "9 000 deleted keys can be read and watched after all nodes crash, and at a wiped node (%s)",
  async (durability) => {
    await using cluster = await start(3, durability);
    await cluster.ready();
    const { kv } = cluster.node("n1");
    const { position: empty } = await kv.scan();
    const texts = Array.from({ length: 9_000 }, (_, n) => `${n}`.padStart(4, "0"));
    for (let from = 0; from < texts.length; from += 100) {
      await texts.slice(from, from + 100)
        .reduce((txn, text) => txn.put(`tenant/${text}`, text), cluster.node("n1").txn()).commit();
    }
    const { position: full } = await kv.scan({ limit: 1 });
    await kv.deleteRange({ prefix: "tenant/" });
    for (let round = 0; round < 4; round++) {
      await kv.put("other", `${round}`);
      await cluster.sleep(3_000);
    }
    await cluster.restart(cluster.names);
    await cluster.ready();
    await cluster.restart(["n3"], wipe);
    await cluster.ready();
    expect(cluster.notices.join()).toContain('"main" resumes from a checkpoint of another node');
    for (const { kv } of [cluster.node("n1"), cluster.node("n3")]) {
      const entries = await Array.fromAsync(kv.list({ prefix: "tenant/", at: full, limit: 1_000 }));
      expect(entries.map((entry) => entry.text())).toEqual(texts);
      expect(await changesAfter(kv, "tenant/", empty)).toEqual([
        ...texts,
        ...texts.map((text) => `-tenant/${text}`),
      ]);
    }
  },
);

test("a standalone node starts without a data file that only its history needs", async () => {
  await using cluster = await start(1);
  await cluster.ready();
  const versions: string[] = [];
  for (let n = 0; n < 50; n++) {
    versions.push(
      (await cluster.node("n1").kv.put("k", `<${n}>`.padEnd(10_000)) as { version: string }).version,
    );
  }
  await cluster.sleep(5_000);
  await cluster.restart(["n1"], (directory) => {
    const files = readdirSync(directory).filter((name) => name.startsWith("data-")).map((name) =>
      join(directory, name)
    );
    rmSync(files.find((file) => readFileSync(file).includes("<15>"))!);
  });
  await cluster.ready();
  const { kv } = cluster.node("n1");
  expect(await failure(kv.get("k", { at: versions[15]! }))).toMatchObject({ code: "compacted" });
  expect((await changesAfter(kv, "k", versions[25]!)).length).toBe(24);
});

slow.test.each([[2, true], [Infinity, false]])(
  "a transfer ends although a file of the history fails to arrive %p times; it is kept: %p",
  async (failures, isKept) => {
    await using cluster = await start(3);
    await cluster.ready();
    const versions: string[] = [];
    for (let n = 0; n < 50; n++) {
      versions.push(
        (await cluster.node("n1").kv.put("k", `<${n}>`.padEnd(10_000)) as { version: string }).version,
      );
    }
    await cluster.sleep(10_000);
    const directory = cluster.directory("n1");
    const file = readdirSync(directory).find((name) =>
      name.startsWith("data-") && readFileSync(join(directory, name)).includes("<15>")
    );
    const { obtain } = Exchange.prototype;
    let failed = 0;
    using _ = spyOn(Exchange.prototype, "obtain").mockImplementation(function (this: Exchange, id, members) {
      if (`data-${id}` !== file || failed >= failures) return obtain.call(this, id, members);
      failed++;
      return Promise.resolve(false);
    });
    await cluster.restart(["n3"], wipe);
    await cluster.ready();
    await cluster.sleep(10_000);
    expect(failed).toBeGreaterThan(0);
    expect(cluster.notices.join()).toContain('"main" resumes from a checkpoint of another node');
    const { history } = await cluster.node("n3").status();
    expect(history![0]!.oldest < versions[0]!).toBe(isKept);
  },
);

slow.test("a position of a lost write stays refused after the next checkpoint and restart", async () => {
  await using cluster = await start(1);
  const put = async (text: string): Promise<string> => {
    await cluster.ready();
    return (await cluster.node("n1").kv.put("k", text) as { version: string }).version;
  };
  const kept = await put("kept");
  const copy = `${cluster.directory("n1")}.copy`;
  await cluster.restart(["n1"], (directory) => cpSync(directory, copy, { recursive: true }));
  const lost = await put("lost");
  await cluster.sleep(20_000);
  await cluster.restart(["n1"], async (directory) => {
    wipe(directory);
    cpSync(copy, directory, { recursive: true });
    expect((await runProgram(["journal", "adopt", directory])).code).toBe(0);
  });
  await put("instead");
  await cluster.sleep(10_000);
  await cluster.restart(["n1"]);
  await cluster.ready();
  const { kv } = cluster.node("n1");
  expect(await failure(changesAfter(kv, "k", lost))).toMatchObject({ code: "compacted" });
  expect(await changesAfter(kv, "k", kept)).toEqual(["instead"]);
});
