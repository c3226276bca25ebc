/** Deno programs against three node processes. */
import { expect, test } from "bun:test";
import { open } from "../../../../../mod.ts";
import { runProgram } from "../../../../harness/program.ts";
import { RealCluster } from "../../../../harness/real_cluster.ts";
import { until } from "../../../../harness/until.ts";
import { inDeno } from "./kit.ts";

test("sums are applied once while the coordinator is killed, and a watch follows them", async () => {
  await using cluster = await RealCluster.start();
  const coordinator = await cluster.coordinator();
  const { url } = cluster.nodes.find((node) => node !== coordinator)!;
  await using client = await open(url);
  const running = inDeno(`
    const kv = await Deno.openKv("${url}/v1/deno/app");
    const events = kv.watch([["small"]]);
    await kv.set(["large"], new Deno.KvU64(2n ** 60n));
    const counts = { small: 0n, large: 0n };
    let isOver = false;
    const stop = (async () => { for await (const [{ value }] of kv.watch([["stop"]])) if (value) return isOver = true; })();
    await Promise.all(["small", "small", "small", "small", "large"].map(async (name) => {
      while (!isOver) {
        if (!(await kv.atomic().sum([name], 1n).commit()).ok) throw new Error("a sum has no check");
        counts[name]++;
      }
    }));
    const [small, large] = await kv.getMany([["small"], ["large"]]);
    for await (const [{ versionstamp }] of events) if (versionstamp === small.versionstamp) break;
    console.log(small.value.value - counts.small, large.value.value - 2n ** 60n - counts.large);
    Deno.exit(0);`);
  const small = async (): Promise<number> =>
    (await client.kv.get("deno/app/\x02small\0").catch(() => null))?.json<number>() ?? 0;
  const controlling = (async () => {
    await until("sums are under way", async () => await small() > 50, 40_000);
    await coordinator.kill();
    const before = await until("the group has a new coordinator", small, 40_000);
    await until("sums continue", async () => await small() > before + 50, 40_000);
    await client.kv.put("deno/app/\x02stop\0", "yes");
  })();
  expect((await Promise.all([running, controlling]))[0]).toBe("0n 0n");
}, 90_000);

test("keys move --deno places a prefix in another group, under a running program", async () => {
  await using cluster = await RealCluster.start({ durability: "async" });
  const { url } = cluster.nodes[0]!;
  await using client = await open(url);
  const carillon = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await runProgram(args, { env: { CARILLON_URL: url } });
    expect([code, code === 0 ? "" : stderr]).toEqual([0, ""]);
    return stdout;
  };
  const running = inDeno(`
    const kv = await Deno.openKv("${url}/v1/deno/app");
    const events = kv.watch([["eu", "moved"]]).getReader();
    await events.read();
    await kv.set(["eu", "old"], 1);
    await events.read();
    // The group of a write is part of its versionstamp.
    const groups = [];
    for (const key of [["eu"], ["eu", 1], ["eu", "x"], ["europe", 1], ["us", 1]]) groups.push((await kv.set(key, 1)).versionstamp.slice(14, 18));
    console.log(groups.map(Number).join(), (await Array.fromAsync(kv.list({ prefix: [] }))).length);
    Deno.exit(0);`);
  const controlling = (async () => {
    await until("the program has written", () => client.kv.get("deno/app/\x02eu\0\x02old\0"), 40_000);
    await client.admin.addGroup("eu", { acceptors: ["n1", "n2", "n3"] });
    const printed = await carillon("keys", "move", "eu", "--deno", "app/eu") + await carillon("keys", "ls");
    expect(printed).not.toMatch(/[^\P{Cc}\t\n]/u);
    await client.kv.put("deno/app/\x02eu\0\x02moved\0", "yes");
  })();
  expect((await Promise.all([running, controlling]))[0]).toBe("2,2,2,1,1 7");
}, 90_000);
