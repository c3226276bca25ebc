/** Backups as files: any truncation or corruption is detected. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { inChunks } from "../../edge/backups/file/blocks.ts";
import { type BackupSection, readBackup, writeBackup } from "../../edge/backups/file/content.ts";
import { firstLine } from "../../edge/formats/backup_frame.ts";
import type { Backup } from "../../services/backup/backup.ts";
import { startNodes } from "../edge/protocols/http/nodes.ts";
import { servicesCluster, twoGroups } from "../harness/services_cluster.ts";
import { until } from "../harness/until.ts";
import { joined } from "../services/machines/store/kit.ts";

async function* once(...pieces: Uint8Array[]): AsyncGenerator<Uint8Array> {
  yield* pieces;
}

async function partsOf(...pieces: Uint8Array[]): Promise<BackupSection[]> {
  return await Array.fromAsync(readBackup(once(...pieces), '"x"'));
}

async function refusal(...pieces: Uint8Array[]): Promise<string> {
  return await partsOf(...pieces).then(() => "", (error: Error) => error.message);
}

async function newBackup(): Promise<Backup> {
  const { services: [node] } = servicesCluster({ topology: twoGroups, nodes: 1 });
  const { kv, log } = node!;
  await kv.put("a", "one");
  await kv.put("z", { bytes: Uint8Array.of(0xff), type: "image/png" });
  await kv.put(Uint8Array.of(0xff, 0), "bytes");
  await log("audit").create({ group: "us", retention: { records: 7 }, first: 5 });
  await log("audit").appendAll(["five", "six"]);
  await log("empty").create({ group: "eu" });
  return await node!.backup();
}

const utf8 = new TextEncoder();

test("what was written is read, in whatever pieces it comes", async () => {
  const blocks = await Array.fromAsync(writeBackup(await newBackup(), "2026-01-31T12:00:00.000Z"));
  const file = joined(blocks);
  const parts = await partsOf(file);
  const simple = parts.map(({ kind, content }) =>
    kind === "keys"
      ? content.map(({ key, type, bytes }) => [String(key), type, bytes.byteLength]).sort()
      : kind === "records"
      ? content.map(({ offset, type, bytes }) => [offset, type, new TextDecoder().decode(bytes)])
      : content
  );
  expect(simple.flat()).toEqual([
    {
      position: expect.stringMatching(/^[0-9a-f]{20}$/),
      at: "2026-01-31T12:00:00.000Z",
      groups: ["eu", "us", "world"],
      keys: 3,
      logs: 2,
      bytes: expect.any(Number),
    },
    ["122", "image/png", 1],
    ["255,0", "text/plain;charset=utf-8", 5],
    ["97", "text/plain;charset=utf-8", 3],
    { name: "audit", group: "us", first: 5, next: 7, retention: { records: 7 } },
    [5, "text/plain;charset=utf-8", "five"],
    [6, "text/plain;charset=utf-8", "six"],
    { name: "empty", group: "eu", first: 0, next: 0 },
    { keys: 3, logs: 2, records: 2, bytes: 16 },
  ] as never);
  const bytes = Array.from(file, (byte) => Uint8Array.of(byte));
  expect(await partsOf(...bytes)).toEqual(parts);
  // Heartbeats of a node.
  expect(await partsOf(...blocks.flatMap((block) => [block, utf8.encode("\n\n")]))).toEqual(parts);
});

test("no end, no block and no byte can be missing or wrong", async () => {
  const blocks = await Array.fromAsync(writeBackup(await newBackup(), "now"));
  const file = joined(blocks);
  for (let length = 0; length < file.byteLength; length++) {
    expect([length, await refusal(file.subarray(0, length))]).toEqual([
      length,
      expect.stringContaining(length < firstLine.length ? "it is not a backup" : "its end is missing"),
    ]);
  }
  for (let block = 0; block < blocks.length; block++) {
    expect([block, await refusal(...blocks.filter((_, index) => index !== block))]).toEqual([
      block,
      expect.stringMatching(/^Cannot read "x": /),
    ]);
    expect(await refusal(...blocks.slice(0, block), ...blocks.slice(block === 0 ? 0 : block - 1))).toMatch(
      block === 0 ? /^$/ : /^Cannot read "x": /,
    );
  }
  await fc.assert(
    fc.property(fc.nat(file.byteLength - 1), fc.integer({ min: 1, max: 255 }), async (at, flip) => {
      const changed = file.slice();
      changed[at]! ^= flip;
      expect([at, await refusal(changed)]).toEqual([at, expect.stringMatching(/^Cannot read "x": /)]);
    }),
  );
});

test("the message names the cause", async () => {
  const blocks = await Array.fromAsync(writeBackup(await newBackup(), "now"));
  const file = joined(blocks);
  const text = new TextDecoder("latin1").decode(file);
  const problem = utf8.encode('{"code":"slow-reader","detail":"Cannot continue: too slow"}\n');
  const because = async (...pieces: Uint8Array[]): Promise<string> =>
    (await refusal(...pieces)).replace('Cannot read "x": ', "");
  for (
    const other of [
      new Uint8Array(),
      utf8.encode('{"key":"a"}\n{"key":"b"}\n'),
      Buffer.from(`\ufeff${text}`, "utf16le"),
      utf8.encode("carillon backup 3\n…"),
      Bun.gzipSync(file.slice()),
    ]
  ) expect(await because(other)).toBe("it is not a backup in a format that this release reads");
  expect(await because(...blocks.slice(0, 2), problem)).toBe(
    "it ends with an error: Cannot continue: too slow",
  );
});

test("the content of a block with keys is a body for POST /v1/kv", async () => {
  const blocks = await Array.fromAsync(writeBackup(await newBackup(), "now"));
  const keys = blocks.find((block) => block[0] === "K".charCodeAt(0))!;
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] });
  const answer = await cluster.nodes[0]!.request("/v1/kv", {
    method: "POST",
    headers: { "content-type": "application/cbor-seq" },
    body: keys.slice(5, -4) as Uint8Array<ArrayBuffer>,
  });
  expect(await answer.json()).toMatchObject({ written: 3, existing: 0 });
  expect((await cluster.nodes[0]!.services.kv.get("z"))!.type).toBe("image/png");
});

test("a node sends four backups at a time, and drops those whose clients have left", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] });
  const { request, services } = cluster.nodes[0]!;
  await Promise.all(
    Array.from({ length: 40 }, (_, n) => services.kv.put(`k${n}`, new Uint8Array(100_000).fill(n))),
  );
  const clients = Array.from({ length: 4 }, () => new AbortController());
  for (const { signal } of clients) expect((await request("/v1/backup", { signal })).status).toBe(200);
  const fifth = await request("/v1/backup");
  expect([fifth.status, (await fifth.json()).code]).toEqual([429, "overloaded"]);
  for (const client of clients) client.abort();
  const next = await until("the node accepts another backup", async () => {
    const response = await request("/v1/backup");
    return response.status !== 429 && response;
  });
  expect((await Array.fromAsync(readBackup(next.body!, "it"))).at(-1)!.content).toMatchObject({ keys: 40 });
});

test("the source is closed if its file is refused", async () => {
  let isClosed = false;
  async function* chunks(): AsyncGenerator<Uint8Array> {
    try {
      for (;;) yield new Uint8Array(100);
    } finally {
      isClosed = true;
    }
  }
  await expect(readBackup(chunks(), "it").next()).rejects.toThrow("it is not a backup");
  expect(isClosed).toBe(true);
});

test("small blocks are sent in few chunks, and the first alone", async () => {
  const blocks = Array.from({ length: 5_000 }, (_, n) => new Uint8Array(100).fill(n));
  async function* source(): AsyncGenerator<Uint8Array> {
    yield* blocks;
  }
  const chunks = await Array.fromAsync(inChunks(source()));
  expect([chunks[0], Buffer.concat(chunks)]).toEqual([blocks[0], Buffer.concat(blocks)]);
  expect(chunks.length).toBeLessThan(120);
});
