/** This client against nodes of the earlier releases, which have no batch route, or fewer calls in it. */
import { expect } from "bun:test";
import { connect } from "../../../edge/client.ts";
import { newHttpClient } from "../../../edge/requests/http_client.ts";
import type { Send } from "../../../edge/requests/send.ts";
import type { Change, DeliveryEvent, LogRecord } from "../../../services/api.ts";
import { needsRelease, OlderRelease } from "../../harness/older_release.ts";
import { RealCluster } from "../../harness/real_cluster.ts";

for (const commit of ["d04397d", "c2bd5cb"]) {
  needsRelease(commit)(`concurrent calls fall back to single requests at a node of ${commit}`, async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({ nodes: 1, command: older.command });
    const http = await newHttpClient(() => false);
    let batches = 0;
    const send: Send = (url, outgoing) => {
      if (url.endsWith("/v1/batch")) batches++;
      return http.send(url, outgoing);
    };
    await using client = connect(cluster.nodes[0]!.url, { send, batch: true, onClose: http.close });
    const log = client.log("once");
    await log.create();
    const keys = Array.from({ length: 100 }, (_, index) => `key/${index}`);
    // The node refuses these batches before it has read their large bodies.
    const written = await Promise.all(keys.map((key) => client.kv.insert(key, key.padEnd(8_000))));
    expect(written.every(({ ok }) => ok)).toBeTrue();
    const refused = batches;
    expect(refused).toBeGreaterThan(0);
    expect((await client.kv.getMany(keys)).map((entry) => entry!.text().trimEnd())).toEqual(keys);
    await Promise.all(keys.flatMap((key) => [log.append(key), client.kv.delete(key)]));
    expect([(await log.info()).next, (await client.kv.scan()).entries, batches]).toEqual([100, [], refused]);
  }, 120_000);
}

needsRelease("3731bca9")("a node of 3731bca9 gets in batches only the calls that it knows", async () => {
  await using older = await OlderRelease.of("3731bca9");
  await using cluster = await RealCluster.start({ nodes: 1, command: older.command });
  const http = await newHttpClient(() => false);
  const paths: string[] = [];
  const send: Send = (url, outgoing) => {
    paths.push(new URL(url).pathname.split("/").at(-1)!);
    return http.send(url, outgoing);
  };
  await using client = connect(cluster.nodes[0]!.url, { send, batch: true, onClose: http.close });
  const log = client.log("jobs");
  await log.create();
  const calls = [
    () => client.txn().sum("n").commit(),
    () => client.kv.scan(),
    () => client.kv.count(),
    () => log.appendAll(["a", "b"]),
    () => client.append(["jobs"], ["c"]),
    () => log.consumer("worker").take(),
    () => log.append("d", { delayMs: 0 }),
  ];
  for (const call of calls) await Promise.all([call(), call()]);
  const single = ["txn", "kv", "count", "records", "append", "take"].flatMap((path) => [path, path]);
  expect(paths).toEqual(["jobs", "batch", ...single, "batch"]);
  expect([(await client.kv.get("n"))!.text(), (await log.info()).next]).toEqual(["2", 8]);

  // It ignores bounds and sessions in headers, and would refuse them in a batch.
  for (const options of [{ maxStalenessMs: 1_000 }, { consistency: "session" }] as const) {
    const [entries, page] = await Promise.all([
      client.kv.getMany(["n", "n"], options),
      client.kv.scan(options),
    ]);
    expect([...entries, ...page.entries].map((entry) => entry!.text())).toEqual(["2", "2", "2"]);
    expect((await log.read(options)).tail).toBe(8);
  }
  await client.transact(async (tx) =>
    tx.put("m", `${(await tx.get("n"))!.text()} ${(await tx.scan()).length}`)
  );
  expect((await client.kv.get("m"))!.text()).toBe("2 1");

  // It refuses a check for renewals.
  await client.kv.put("login", "v", { ttlMs: 60_000 });
  await expect(client.transact(async (tx) => tx.put("m", typeof (await tx.get("login"))!.expiresAtMs)))
    .rejects
    .toThrow("unrenewedSince");
}, 120_000);

for (const commit of ["d04397d", "c2bd5cb", "3731bca9", "a419f3e2", "1c42a026", "337f80f8"]) {
  needsRelease(commit)(`streams of ${commit} are read as CBOR`, async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({ nodes: 1, command: older.command });
    const http = await newHttpClient(() => false);
    const types: string[] = [];
    let cuts = true;
    let cutAfterBytes = 0;
    const send: Send = async (url, outgoing) => {
      const answer = await http.send(url, outgoing);
      if (!/records\?|watch|deliveries/.test(url)) return answer;
      types.push(answer.header("content-type")!);
      if (!cuts || types.at(-1) !== "application/cbor-seq") return answer;
      async function* chunks(): AsyncGenerator<Uint8Array> {
        let left = cutAfterBytes = cutAfterBytes % 400 + 170;
        for await (const chunk of answer.chunks()) {
          yield chunk.subarray(0, left);
          if ((left -= chunk.length) <= 0) return;
        }
      }
      return { ...answer, chunks };
    };
    await using client = connect(cluster.nodes[0]!.url, { send, onClose: http.close });
    const log = client.log("l");
    await log.create();
    const values = Array.from({ length: 5 }, (_, n) => new Uint8Array(60).fill(0xf6 + n));
    await client.kv.put("before", "");
    const after = (await client.kv.get("before"))!.version;
    await log.appendAll(values);
    for (const [n, value] of values.entries()) {
      await client.kv.put(`k${n}`, value);
      await client.multicast(["main"], value);
    }
    const bytesOf = async (
      items: AsyncIterable<LogRecord | Change | DeliveryEvent>,
    ): Promise<Uint8Array[]> => {
      const all: Uint8Array[] = [];
      for await (const item of items) {
        const valued = "entry" in item ? item.entry : item;
        if ("bytes" in valued && all.push(valued.bytes()) === values.length) break;
      }
      return all;
    };
    expect((await log.read({ from: 0 })).records.map((record) => record.bytes())).toEqual(values);
    expect(await bytesOf(log.tail({ from: 0 }))).toEqual(values);
    expect(await bytesOf(client.kv.watch({ prefix: "k" }, { after }))).toEqual(values);
    expect(await bytesOf(client.deliveries(["main"], { after: "start" }))).toEqual(values);
    expect(types.length).toBeGreaterThan(4);
    expect([...new Set(types.splice(0))]).toEqual(["application/cbor", "application/cbor-seq"]);

    cuts = false;
    expect(new Set(await bytesOf(client.kv.watch({ prefix: "k" })))).toEqual(new Set(values));
    expect(types).toEqual(["application/cbor-seq"]);
  }, 120_000);
}

needsRelease("337f80f8")(
  "a node of 0.4.0 ignores the flags of a take, and gets the nearest settlements",
  async () => {
    await using older = await OlderRelease.of("337f80f8");
    await using cluster = await RealCluster.start({ nodes: 1, command: older.command });
    const http = await newHttpClient(() => false);
    await using client = connect(cluster.nodes[0]!.url, {
      send: http.send,
      batch: true,
      onClose: http.close,
    });
    const log = client.log("jobs");
    const consumer = log.consumer("w");
    await log.create();
    await log.appendAll(["a", "b", "c"]);
    const flagged = { mustExist: true, countCrashes: true };
    const taken = await Promise.all([1, 2, 3].map(() => consumer.take(flagged)));
    const [a, b, c] = taken.map(({ jobs }) => [jobs[0]!.id]);
    const settlements = [{ postpone: a!, afterMs: 60_000 }, { postpone: b!, afterMs: 60_000 }, { start: c! }];
    expect(await Promise.all(settlements.map((one) => consumer.settle(one)))).toMatchObject(
      Array(3).fill({ lost: [] }),
    );
    expect(await consumer.info()).toMatchObject({ delayed: 2, leased: 1 });
  },
  120_000,
);
