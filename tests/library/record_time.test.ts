/** Records carry the time of their append. */
import { expect, test } from "bun:test";
import { open } from "../../edge/open.ts";
import { encodeAppend, opAppend } from "../../services/machines/log/command.ts";
import { LogMachine } from "../../services/machines/log/machine.ts";
import { Reader } from "../../services/memory/bytes.ts";
import { headerBytes } from "../../services/machines/command.ts";
import { serve } from "../backup/served.ts";
import { failure } from "../harness/failure.ts";
import { settled } from "../harness/sequencer.ts";
import { servicesCluster } from "../harness/services_cluster.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

const longAgo = Date.UTC(2001, 1, 3);

test("in pages, tails, jobs, single records and the command line", async () => {
  await using served = await serve();
  await using client = await open(served.url);
  await client.log("l").create();
  await client.log("l").append("now");
  await client.log("l").append("copied", { appendedAtMs: [longAgo] });
  const { firstAtMs } = await client.log("l").info();
  expect(Math.abs(firstAtMs! - Date.now())).toBeLessThan(60_000);
  const times = [{ appendedAtMs: firstAtMs }, { appendedAtMs: longAgo }];
  for (const [index, log] of [served.services.log("l"), client.log("l")].entries()) {
    expect((await log.read()).records).toMatchObject(times);
    expect((await log.consumer(`c${index}`).take({ limit: 2 })).jobs).toMatchObject(times);
    for await (const record of log.tail({ from: 1 })) {
      expect(record).toMatchObject(times[1]!);
      break;
    }
    for (const appendedAtMs of [[], [-1], [0.5], [9e15]]) {
      expect(await failure(log.append("x", { appendedAtMs }))).toMatchObject({ code: "bad-request" });
    }
  }
  const one = await fetch(`${served.url}/v1/logs/l/records/1`);
  expect(one.headers.get("carillon-appended-at")).toBe("2001-02-03T00:00:00.000Z");
  expect(JSON.parse((await served.carillon(["log", "read", "l", "--json"])).stdout)).toMatchObject(times);
}, 30_000);

test("under the merge rr, only a copied record has a time", async () => {
  await using served = await serve({ nodes: [{ name: "n1" }], merge: "rr" });
  await using client = await open(served.url);
  await client.log("l").create();
  await client.log("l").appendAll(["a", "b"], { appendedAtMs: [undefined, longAgo] });
  for (const log of [served.services.log("l"), client.log("l")]) {
    const [plain, copied] = (await log.read()).records;
    expect(["appendedAtMs" in plain!, copied!.appendedAtMs]).toEqual([false, longAgo]);
  }
});

test("copied times are kept in data files and checkpoints, also after a trim", async () => {
  const { services: [a, b], orderers } = servicesCluster();
  await a!.log("l").create();
  await settled();
  orderers[1]!.pause();
  const appendedAtMs = Array.from({ length: 300 }, (_, n) => longAgo + n);
  const values = appendedAtMs.map((_, n) => ({
    type: n % 2 ? "a/b" : "",
    bytes: new Uint8Array(500).fill(n),
  }));
  await a!.log("l").appendAll(values, { appendedAtMs });
  await a!.log("l").trim(7);
  const [from, to] = [a!.replicas[0]!, b!.replicas[0]!];
  const snapshot = from.snapshot();
  const restore = to.restore(snapshot.position, orderers[0]!.places(to.groups));
  for (let piece = snapshot.next(1_000); piece !== null; piece = snapshot.next(1_000)) {
    restore.add(piece.slice());
  }
  for (const _ of restore.takeOwn());
  expect(restore.finish()).toBe(true);
  orderers[1]!.resume();
  const { records } = await b!.log("l").read();
  expect(records.map((record) => [record.appendedAtMs, record.type, record.bytes()])).toEqual(
    values.map(({ type, bytes }, n) => [appendedAtMs[n], type, bytes]).slice(7),
  );
  expect((await b!.log("l").info()).bytes).toBe(293 * 500);
});

test("a date needs its own op: a plain append refuses its code", () => {
  const bytes = encodeAppend([{ name: "l", home: 1 }], [{ type: "", bytes: new Uint8Array(1) }], null, [
    longAgo,
  ]);
  bytes[headerBytes] = opAppend;
  const reader = new Reader().reset(bytes, headerBytes);
  expect(new LogMachine(1).apply({ major: 1, group: 1, minor: 0 }, reader, true)).toEqual({
    kind: "bad-request",
  });
});
