/**
 * State written at command level 2 opens unchanged. tests/data/commands_2.json holds the directories of two nodes with a group
 * each. n2 was frozen with a transaction under way, so n1's checkpoint has it parked, and a put behind it. The same writes
 * were made before that checkpoint ("early") and after it ("late"); then both were killed. Each file is stored without its
 * trailing zeros, deflated.
 */
import { expect } from "bun:test";
import { mkdirSync, truncateSync, writeFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { inflateRawSync } from "node:zlib";
import { open } from "../../mod.ts";
import written from "../data/commands_2.json";
import { newKeyRing } from "../harness/node_keys.ts";
import { freePorts } from "../harness/real_cluster.ts";
import { runProgram } from "../harness/program.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

// Idempotency keys, TTLs and delays expire, so the directories are opened a minute after they were written.
onVirtualTime({ unixMs: Date.parse(written.writtenAt) + 60_000 });

slow.test("parked commands, votes, delayed records and the moved catalog are as they were", async () => {
  const parent = await mkdtemp(join(tmpdir(), "carillon-parking-"));
  await using _removed = { [Symbol.asyncDispose]: () => rm(parent, { recursive: true, force: true }) };
  for (const [node, files] of Object.entries(written.directories)) {
    mkdirSync(join(parent, node));
    for (const [name, { bytes, deflated }] of Object.entries(files)) {
      const path = join(parent, node, name);
      writeFileSync(path, inflateRawSync(Buffer.from(deflated, "base64")), { mode: 0o600 });
      truncateSync(path, bytes);
    }
    expect(await runProgram(["journal", "adopt", join(parent, node), "--moved"])).toMatchObject({ code: 0 });
  }
  const names = ["n1", "n2"];
  const ports = await freePorts(2);
  const { keys, privateKeyOf } = newKeyRing(names);
  const topology = {
    nodes: names.map((name, index) => ({ name, link: `127.0.0.1:${ports[index]}` })),
    groups: [
      { name: "fra", acceptors: ["n1"], keys: [{ to: "m" }] },
      { name: "sin", acceptors: ["n2"], keys: [{ from: "m" }] },
    ],
  };
  const start = (self: string) =>
    open({ data: join(parent, self), keys, privateKey: privateKeyOf(self), topology, self, http: false });

  await using n1 = await start("n1");
  await until("the commands are reported", async () => (await n1.status()).blocked?.[0]?.commands === 2);
  expect((await n1.status()).blocked)
    .toMatchObject([{ group: "fra", by: ["sin"], commands: 2, keys: ["fra/parked"] }]);

  await using n2 = await start("n2");
  await n2.ready(30_000);
  await until("they have ended", async () => (await n1.status()).blocked?.length === 0);
  for (const node of [n1, n2]) {
    const text = async (key: string) => (await node.kv.get(key))?.text();
    // The clock of sin has passed the transaction's position, so it is aborted.
    expect([await text("fra/parked"), await text("sin/parked")]).toEqual(["behind", undefined]);
    const voted = node.txn().increment("fra/sum", 3).increment("sin/sum", 4).append("far", "voted");
    expect(await voted.commit({ idempotencyKey: "voted" })).toMatchObject({ ok: true, replayed: true });
    expect([await text("fra/sum"), await text("sin/sum")]).toEqual(["3", "4"]);
    expect((await node.log("far").read({ from: 0 })).records.map((one) => one.text())).toEqual(["voted"]);
    for (let n = 0; n < 20; n++) {
      expect(await text(`fra/large/${n}`) === String.fromCharCode(65 + n).repeat(1_000_000)).toBeTrue();
    }
  }
  for (const when of ["early", "late"]) {
    const counter = (await n1.kv.get(`fra/${when}`))!;
    expect([counter.text(), Math.round((counter.expiresAtMs! - Date.now()) / 86_400_000)]).toEqual(["5", 7]);
    const queue = n1.log(`jobs-${when}`);
    expect(await queue.info()).toMatchObject({ first: 0, next: 4, retention: { records: 1 } });
    const { records } = await queue.read({ from: 0 });
    expect(Date.parse(written.writtenAt) - records[0]!.appendedAtMs!).toBeWithin(0, 60_000);
    // The second record is finished, and the fourth is not due.
    const { jobs } = await queue.consumer("mailer").take({ limit: 10 });
    expect(jobs.map((job) => job.text()).sort()).toEqual(["a", "c"]);
  }
}, 90_000);
