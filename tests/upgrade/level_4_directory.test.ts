/**
 * A directory of 0.3.0 opens whole. tests/data/1c42a026.json has that of a standalone node with two groups. It moved keys and
 * a log, kept a TTL and sent a message, both before its checkpoints ("early") and after them ("late"). It purged early/secret/.
 */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { openNode } from "../../edge/node/open.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import written from "../data/1c42a026.json";
import { Scratch } from "../edge/protocols/facades/etcd/programs.ts";
import { runProgram } from "../harness/program.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { unpack } from "./unpack.ts";

// Entries and idempotency records expire.
onVirtualTime({ unixMs: written.writtenAtMs + 10_000 });

test("everything that 0.3.0 has stored is there", async () => {
  using scratch = new Scratch();
  await unpack(written.files, scratch.path);
  // The second start reads the checkpoints of this release.
  for (const isFirst of [true, false]) {
    await using node = await openNode({ data: scratch.path, http: false }, runtime);
    const { kv } = node;
    for (const when of ["early", "late"] as const) {
      expect((await kv.get(`${when}/cart`, { at: written.past[when] }))?.text()).toBe("old");
      expect(await kv.increment(`${when}/moved/count`, 1, { idempotencyKey: when })).toMatchObject({
        value: 1,
      });
      const log = node.log(`${when}-jobs`);
      await log.appendAll(["one", "two"], { idempotencyKey: `append ${when}` });
      const { jobs } = await log.consumer("worker").take({ limit: 10 });
      expect([(await log.info()).group, jobs.map((job) => job.text())]).toEqual([
        "asia",
        isFirst ? ["two"] : [],
      ]);
    }
    const { entries } = await kv.scan();
    expect<unknown>(entries.map((one) => [one.key, one.version, one.text(), one.expiresAtMs ?? null]))
      .toEqual(written.entries);
    await expect(kv.get("early/secret/a", { at: written.past.early })).rejects.toMatchObject({
      code: "compacted",
    });
    const messages: string[] = [];
    for await (const one of node.deliveries(["main"], { after: written.begin })) {
      if (one.kind === "message" && messages.push(one.text()) === 2) break;
    }
    expect(messages).toEqual(["early", "late"]);
    await node.components.checkpoints.makeAll();
  }
  const { stdout } = await runProgram(["journal", "inspect", scratch.path, "--json"]);
  expect(JSON.parse(stdout).format).toBe(currentLevel + 2);
});
