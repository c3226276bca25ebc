/** A shard that is removed is divided among those that stay. */
import { expect, test } from "bun:test";
import type { GroupSpec } from "../../../core/topology.ts";
import { planSpread } from "../../../edge/cluster/regions/spread.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { Balanced, tenant } from "./balanced.ts";

/** The source has ten tenants of ten keys. `others`: the keys of the shards that stay, whose ids begin with 1. */
function planned(others: number[], rules = {}) {
  const source = { id: 9, keys: [{ from: "t", to: null }] } as unknown as GroupSpec;
  const points = Array.from({ length: 100 }, (_, at) => ({ key: `t${at % 10}/${at}`, weight: 1 }));
  const contents = new Map(
    [[9, points], ...others.map((weight, at) => [at + 1, [{ key: "", weight }]])] as never,
  );
  const spread = planSpread(
    rules,
    source,
    others.map((_, at) => ({ id: at + 1 }) as GroupSpec),
    contents as never,
  );
  return spread &&
    [...spread.parts.map(({ from, to, target }) => `${from}..${to ?? ""} ${target.id}`), spread.rest.id];
}

test("the parts level the shards, and the emptiest takes the rest", () => {
  expect(planned([100, 100])).toEqual(["t5.. 2", 1]);
  expect(planned([130, 70])).toEqual(["t8.. 1", 2]);
  expect(planned([100, 110, 120])).toEqual(["t7.. 2", "t5..t7 3", 1]);
  expect(planned([300, 100])).toEqual([2]);
  expect(planned([100])).toBeNull();
});

test("what stays together, or is pinned, goes with the rest", () => {
  expect(planned([100, 100], { together: ["t"] })).toEqual([1]);
  expect(planned([100, 100], { pinned: [{ from: "t2", to: null }] })).toEqual(["t..t2 2", 1]);
});

slow.test(
  "three shards become two of equal size, with their TTLs and queues, and the commands say what is lost",
  reaching([
    "shards: about to create one",
    "shards: about to empty one",
    "shards: spread over those that stay",
    "shards: about to close one",
  ], async () => {
    await using region = await Balanced.start({ fra: 9 }, { balance: { pollMs: 250, quickPollMs: 250 } });
    const { node, cluster } = region;
    const keys = await region.write(60, 10);
    await region.set({ shards: "auto", together: ["fra/*/"] });
    await region.filled(3);
    const leaving = keys.slice(0, 60).filter((key) => region.ownerOf(key) === "fra.3");
    const prefixes = [leaving[0]!, leaving.at(-1)!].map((key) => key.slice(0, tenant(0).length));
    for (const prefix of prefixes) {
      await node.kv.put(`${prefix}session`, "x", { ttlMs: 25_000 });
      const log = node.log(`${prefix}jobs`);
      await log.create({ consumers: ["worker"] });
      for (const job of ["done", "waiting"]) await log.append(job);
      const { jobs } = await log.consumer("worker").take({ limit: 1 });
      await log.consumer("worker").settle({ done: [jobs[0]!.id] });
    }

    const stderr = async (words: string) => (await cluster.carillon("fra-1", words.split(" "))).stderr;
    const warning =
      "Region fra goes from 3 shards to 2. A shard's keys and logs move, but its history is deleted";
    expect(await stderr("nodes remove fra-9 --dry-run")).toContain(warning);
    expect(await stderr("regions set fra --spares 3 --dry-run")).not.toContain("history");
    await node.admin.inviteNode("fra-10", { region: "fra" });
    expect(await stderr("nodes remove fra-9 --dry-run")).toContain("only because it expects fra-10 to join");
    await node.admin.removeNode("fra-10");
    expect(await stderr("regions set fra --shards 2")).toStartWith(`! ${warning}`);

    await region.filled(2);
    for (const share of Object.values(region.shares(keys))) {
      expect(Math.abs(share - 300)).toBeLessThanOrEqual(30);
    }
    expect(new Set(prefixes.map((prefix) => region.ownerOf(prefix))).size).toBe(2);
    await region.until(
      "the logs have followed",
      async () => (await node.logs()).every(({ name, group }) => group === region.ownerOf(name)),
    );
    for (const prefix of prefixes) {
      const { jobs } = await node.log(`${prefix}jobs`).consumer("worker").take({ limit: 9 });
      expect(jobs.map((job) => job.text())).toEqual(["waiting"]);
    }
    const count = async () => (await node.kv.count({ prefix: "fra/" })).count;
    expect(await count()).toBe(keys.length + 2);
    await region.until("the TTLs have expired", async () => await count() === keys.length);
  }),
);
