/**
 * A directory of 0.2.0 opens whole, and its data can move. tests/data/a419f3e2.json has that of a standalone node with two
 * groups, a finished move, and writes before and after its checkpoint. Files are stored as in older_directories.test.ts.
 */
import { expect, test } from "bun:test";
import { open } from "../../mod.ts";
import written from "../data/a419f3e2.json";
import { Scratch } from "../edge/protocols/facades/etcd/programs.ts";
import { until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { expectNoDamage, unpack } from "./unpack.ts";

// Idempotency records expire after a day.
onVirtualTime({ unixMs: written.writtenAtMs + 10_000 });

test("keys, history and consumers of 0.2.0 are there, and its writes are not repeated after a move", async () => {
  using scratch = new Scratch();
  await unpack(written.files, scratch.path);
  using intact = expectNoDamage();
  await using node = await open({ data: scratch.path, http: false, onNotice: intact.onNotice });
  const { kv, admin } = node;
  const entries = async () => (await kv.scan()).entries.map((one) => [one.key, one.version, one.text()]);
  expect(await entries()).toEqual(written.entries);
  expect((await kv.get("eu/name", { at: written.past }))?.text()).toBe("old");

  await admin.moveKeys("asia", { from: "eu/", to: "eu0" });
  await until("the keys have moved", async () => (await admin.config()).pending.length === 0);
  expect((await admin.config()).groups[1]!.keys).toContainEqual({ from: "eu/", to: "eu0" });
  for (const name of ["early", "late"]) {
    expect(await kv.increment(`eu/${name}`, 1, { idempotencyKey: name })).toMatchObject({ value: 1 });
  }
  expect(await entries()).toEqual(written.entries);
  const { jobs } = await node.log("jobs").consumer("worker").take({ limit: 10 });
  expect(jobs.map((job) => job.text())).toEqual(["two"]);
});
