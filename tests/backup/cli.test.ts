/** Backups and imports as a user types them, between clusters of different shape. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { lstat, mkdtemp, readdir, rm, symlink, truncate, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseTopology, type TopologyInput } from "../../core/topology.ts";
import { BlockWriter } from "../../edge/backups/file/blocks.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { ResponseCheck } from "../edge/protocols/http/described.ts";
import { Cluster } from "../harness/cluster.ts";
import { isExhaustive, sample } from "../harness/exhaustive.ts";
import { type Ended, fromSource, runProgram } from "../harness/program.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { inRealTime, onVirtualTimeUnlessBinary } from "../harness/virtual_time.ts";

onVirtualTimeUnlessBinary();

interface Served extends AsyncDisposable {
  readonly cluster: Cluster;
  readonly url: string;
  readonly carillon: (args: readonly string[], input?: string | Uint8Array) => Promise<Ended>;
}

let directory: string;
beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), "carillon-backup-"));
});
afterAll(() => rm(directory, { recursive: true, force: true }));

async function serve(topology: TopologyInput): Promise<Served> {
  const responses = new ResponseCheck();
  const cluster = await Cluster.start(withMeta(parseTopology(topology)), {
    simulation: false,
    runtime: (runtime) => ({
      ...runtime,
      serveHttp: (address, fetch, events) => runtime.serveHttp(address, responses.around(fetch), events),
    }),
  });
  await cluster.ready();
  const last = cluster.ids.at(-1)!;
  return {
    cluster,
    url: cluster.url(last),
    carillon: (args, input) =>
      cluster.carillon(last, args, { cwd: directory, ...(input === undefined ? {} : { input }) }),
    async [Symbol.asyncDispose]() {
      await cluster[Symbol.asyncDispose]();
      responses[Symbol.dispose]();
    },
  };
}

/** All that a backup keeps, without what a restore changes. */
async function contentOf({ cluster }: Served): Promise<unknown> {
  const { kv, log, logs } = cluster.at(1);
  const entries = await Array.fromAsync(kv.list(), (entry) => [
    [...entry.keyBytes].join(),
    entry.type,
    Buffer.from(entry.bytes()).toString("base64"),
  ]);
  const found = [];
  for (const { name, first, next, retention } of await logs()) {
    const { records } = await log(name).read({ limit: 10_000, bytes: 16 << 20 });
    const texts = records.map(({ offset, type, text }, at) => [offset, type, text.call(records[at])]);
    // What is being worked on waits again after a restore.
    const consumers = (await log(name).consumers()).map(({ name, waiting, leased, needed }) => [
      name,
      waiting + leased,
      needed,
    ]);
    found.push({ name, first, next, retention, texts, consumers });
  }
  return { entries, found };
}

const threeGroups: TopologyInput = {
  nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
  groups: [
    { name: "eu", keys: [{ to: "m" }] },
    { name: "us", keys: [{ from: "m" }] },
    { name: "world", spans: ["eu", "us"] },
  ],
};

const keyCount = isExhaustive ? 3_002 : 302;

async function fill({ cluster }: Served): Promise<void> {
  const { kv, log, append } = cluster.at(1);
  await Promise.all(
    Array.from(
      { length: keyCount - 2 },
      (_, n) => kv.put(`${n % 2 === 0 ? "a" : "z"}/${n}`, { json: { n } }),
    ),
  );
  await kv.put(Uint8Array.of(0xff, 0, 1), new Uint8Array(1 << 20).fill(7));
  await kv.put("empty", new Uint8Array(0));
  await log("a").create({ group: "eu", retention: { bytes: 1 << 30 } });
  await log("z").create({ group: "us" });
  await log("never-written").create();
  for (let n = 0; n < 5; n++) {
    await log("a").appendAll(Array.from({ length: 500 }, (_, index) => `${n} ${index} ${"x".repeat(90)}`));
  }
  await append(["a", "z"], ["both"]);
  await log("a").trim(1_234);
  await log("z").trim(1);
  const worker = log("a").consumer("worker");
  const { jobs } = await worker.take({ limit: 100 });
  await worker.settle({ done: jobs.filter(({ offset }) => offset % 2 === 1).map(({ id }) => id) });
  await log("a").consumer("newcomer").seek("tail-0");
}

slow.test("a backup is restored into a cluster of another shape, also after an interruption", async () => {
  await using source = await serve(threeGroups);
  await fill(source);
  const before = await contentOf(source);
  const saved = await source.carillon(["backup", "save", "all.carillon"]);
  expect([saved.code, saved.stdout.split("\t").slice(2, 6)]).toEqual([0, [
    "eu,us,world",
    `${keyCount}`,
    "3",
    "1267",
  ]]);
  expect(await readdir(directory)).toEqual(["all.carillon"]);
  const inspected = await source.carillon(["backup", "inspect", "all.carillon"]);
  expect(inspected).toEqual(saved);

  // One group at one node, two groups whose keys are parted elsewhere, and the same groups.
  const shapes: TopologyInput[] = [
    { nodes: [{ name: "n1" }] },
    {
      nodes: [{ name: "n1" }, { name: "n2" }],
      groups: [{ name: "us", keys: [{ to: "a/2" }] }, { name: "other", keys: [{ from: "a/2" }] }],
    },
  ];
  for (const shape of shapes) {
    await using target = await serve(shape);
    const restored = await target.carillon(["backup", "restore", "all.carillon"]);
    expect(restored).toEqual({
      code: 0,
      stdout: "",
      stderr: expect.stringMatching(
        `^(layout: .*\n)*This cluster's layout differs from the backup's:\n(  .*\n)+` +
          `restored ${keyCount} keys, and 1267 records in 3 logs\n$`,
      ),
    });
    expect(await contentOf(target)).toEqual(before);
    const { jobs } = await target.cluster.at(1).log("a").consumer("worker").take({ limit: 51 });
    expect(jobs.map(({ offset }) => offset)).toEqual([
      ...Array.from({ length: 50 }, (_, n) => 1_234 + 2 * n),
      1_334,
    ]);
  }

  await using target = await serve(threeGroups);
  const file = new Uint8Array(await Bun.file(join(directory, "all.carillon")).arrayBuffer());
  const half = await target.carillon(["backup", "restore", "-"], file.subarray(0, file.byteLength - 90_000));
  expect([half.code, half.stderr]).toEqual([
    6,
    expect.stringMatching(
      new RegExp(
        `^✗ Cannot read standard input: its end is missing.* ${keyCount} keys and \\d+ records were`,
      ),
    ),
  ]);
  const refused = await target.carillon(["backup", "restore", "all.carillon"]);
  expect([refused.code, refused.stderr]).toEqual([4, expect.stringContaining("--existing keep")]);
  const again = await target.carillon(["backup", "restore", "all.carillon", "--existing", "keep"]);
  expect([again.code, again.stderr]).toEqual([0, expect.stringContaining("already existed")]);
  expect(await contentOf(target)).toEqual(before);

  // A log with other records stays, and everything else is restored.
  await using other = await serve({ nodes: [{ name: "n1" }] });
  await other.cluster.at(1).log("a").create();
  await other.cluster.at(1).log("a").appendAll(["x", "y"]);
  const partly = await other.carillon(["backup", "restore", "all.carillon", "--existing", "keep"]);
  expect([partly.code, partly.stderr.match(/^✗.*/m)?.[0]]).toEqual([
    4,
    '✗ Cannot write record 1234 of log "a": it has other records, and its next offset is 2. ' +
    `Everything else was restored: ${keyCount} keys, and 0 records`,
  ]);

  // Existing entries are kept or replaced, depending on the flag.
  const { kv } = target.cluster.at(1);
  await kv.put("a/0", "newer");
  await target.carillon(["backup", "restore", "all.carillon", "--existing", "keep"]);
  expect((await kv.get("a/0"))!.text()).toBe("newer");
  await target.carillon(["backup", "restore", "all.carillon", "--existing", "replace"]);
  expect(await contentOf(target)).toEqual(before);
}, 60_000);

slow.test(
  "an interrupted restore suggests repeating it with the same flags",
  inRealTime(async () => {
    await using served = await serve({ nodes: [{ name: "n1" }] });
    for (const existing of sample(1, ["keep", "replace"])) {
      const child = Bun.spawn([...fromSource, "backup", "restore", "-", "--existing", existing], {
        env: { ...process.env, CARILLON_URL: served.url },
        stdin: "pipe",
        stderr: "pipe",
      });
      // The backup stops after the header of its log. Once that log exists, the restore is under way.
      const writer = new BlockWriter();
      const head = { position: "0".repeat(20), at: "now", groups: ["main"], keys: 0, logs: 1, bytes: 1 };
      child.stdin.write(writer.block("head", [head]));
      child.stdin.write(writer.block("log", [{ name: existing, group: "main", first: 0, next: 1 }]));
      await child.stdin.flush();
      const { logs } = served.cluster.at(1);
      await until("the log is created", async () => (await logs()).some(({ name }) => name === existing));
      child.kill("SIGINT");
      expect(await new Response(child.stderr).text()).toContain(
        `it was interrupted; 0 keys and 0 records were written before\n  try: carillon backup restore - --existing ${existing} `,
      );
    }
  }),
);

test("a damaged file changes nothing, and a failed backup leaves the old one", async () => {
  await using served = await serve({ nodes: [{ name: "n1" }] });
  const { kv } = served.cluster.at(1);
  await kv.put("a", "1");
  expect((await served.carillon(["backup", "save", "one.carillon"])).code).toBe(0);
  await served.cluster.at(1).kv.delete("a");
  const { size } = Bun.file(join(directory, "one.carillon"));
  const failed = await runProgram(["backup", "save", "one.carillon", "--url", "http://127.0.0.1:9"], {
    cwd: directory,
  });
  expect([failed.code, Bun.file(join(directory, "one.carillon")).size]).toEqual([5, size]);
  await truncate(join(directory, "one.carillon"), size - 1);
  const refused = await served.carillon(["backup", "restore", "one.carillon"]);
  expect([refused.code, refused.stderr]).toEqual([1, expect.stringContaining("its end is missing")]);
  expect(await kv.get("a")).toBeNull();
  expect((await readdir(directory)).filter((name) => name.endsWith(".part"))).toEqual([]);
});

slow.test("what ls and read print with --ndjson is imported, as people save it", async () => {
  await using source = await serve(threeGroups);
  await fill(source);
  const keys = (await source.carillon(["kv", "ls", "--ndjson"])).stdout;
  const records = (await source.carillon(["log", "read", "a", "--ndjson", "--records-only"])).stdout;
  await using target = await serve({ nodes: [{ name: "n1" }] });
  await writeFile(join(directory, "keys.ndjson"), `\ufeff${keys.replaceAll("\n", "\r\n").trimEnd()}`);
  expect(await target.carillon(["kv", "import", "keys.ndjson"])).toEqual({
    code: 0,
    stdout: "",
    stderr: `imported ${keyCount} keys\n`,
  });
  expect((await target.carillon(["log", "import", "a"], records)).stderr).toBe("imported 1267 records\n");
  const all = await contentOf(source) as { entries: unknown; found: { name: string; texts: unknown }[] };
  const copied = await contentOf(target) as typeof all;
  expect(copied.entries).toEqual(all.entries);
  expect(copied.found.map(({ name, texts }) => [name, texts])).toEqual([["a", all.found[0]!.texts]]);
  // A second time, nothing is written; with --append, everything is.
  expect((await target.carillon(["log", "import", "a"], records)).stderr).toBe(
    "imported 0 records; 1267 already existed\n",
  );
  await target.carillon(["log", "import", "a", "--append"], records);
  expect((await target.cluster.at(1).log("a").info()).next).toBe(2_501 + 1_267);
});

test("a bad line is named, and what was written before it", async () => {
  await using served = await serve({ nodes: [{ name: "n1" }] });
  const { carillon } = served;
  const lines = Array.from({ length: 1_500 }, (_, n) => `{"key":"k${n}","type":"","text":"${n}"}`);
  const bad = async (line: string): Promise<string> => {
    const { code, stderr } = await carillon(["kv", "import"], [...lines, line, lines[0]].join("\n"));
    expect(code).toBe(2);
    return stderr.split("\n")[0]!.replace("✗ Cannot read line 1501 of standard input: ", "");
  };
  const rest =
    "; 1500 keys before that were written; correct the line, then import the file again: nothing is written twice";
  expect(await bad('{"key":"x"}')).toBe(
    `it has no value; a list of keys without values cannot be imported${rest}`,
  );
  expect(await bad('{"key":"x","text":7}')).toBe(`"text" is not a string${rest}`);
  expect(await bad('{"error":{"code":"timeout","message":"Cannot wait"},"try":"x","exit":5}')).toBe(
    `the export failed at this line: Cannot wait${rest}`,
  );
  expect(await bad("k	0000	v")).toBe(
    `it is not a JSON object as written by "carillon kv ls --ndjson"${rest}`,
  );
  expect((await served.cluster.at(1).kv.scan({ limit: 5_000 })).entries.length).toBe(1_500);
  const record = (offset: number): string => `{"offset":${offset},"type":"","text":"${offset}"}`;
  const hole = await carillon(["log", "import", "l"], [7, 8, 10].map(record).join("\n"));
  expect([hole.code, hole.stderr]).toEqual([
    2,
    expect.stringMatching(/line 3 .* 10 comes after 8.* 2 records/),
  ]);
  const other = await carillon(["log", "import", "l"], record(7).replace('"7"', '"x"'));
  expect([other.code, other.stderr]).toEqual([4, expect.stringContaining("has another record there")]);
  const utf16 = await carillon(["kv", "import"], new Uint8Array(Buffer.from(lines[0]!, "utf16le")));
  expect([utf16.code, utf16.stderr]).toEqual([
    2,
    expect.stringContaining("it is not UTF-8 text; save it as UTF-8"),
  ]);
});

slow.test("what is saved while others write is a consistent snapshot after the restore", async () => {
  await using source = await serve(threeGroups);
  const { cluster } = source;
  await cluster.at(1).log("a").create({ group: "eu" });
  await cluster.at(1).log("z").create({ group: "us" });
  const write = async (writer: number, n: number): Promise<void> => {
    const { kv, append, log } = cluster.at(1 + (writer + n) % 3);
    await kv.put(`a${writer}`, String(n));
    await kv.put(`z${writer}`, String(n));
    await append(["a", "z"], [`${writer}`]);
    await log("z").append(`${writer} alone`);
  };
  const writers = [0, 1, 2, 3];
  // The binary can save before the first write, so the keys are created beforehand.
  await Promise.all(writers.map((writer) => write(writer, 1)));
  let isOver = false;
  const writing = Promise.all(writers.map(async (writer) => {
    for (let n = 2; !isOver; n++) await write(writer, n);
  }));
  await using _stopped = {
    async [Symbol.asyncDispose]() {
      isOver = true;
      await writing;
    },
  };
  for (const shape of [threeGroups, { nodes: [{ name: "n1" }] }]) {
    expect((await source.carillon(["backup", "save", "busy.carillon"])).code).toBe(0);
    await using target = await serve(shape);
    expect((await target.carillon(["backup", "restore", "busy.carillon"])).code).toBe(0);
    const { kv, log } = target.cluster.at(1);
    const textsOf = async (name: string): Promise<string[]> =>
      (await log(name).read({ limit: 10_000 })).records.map((record) => record.text());
    const [inA, inZ] = [await textsOf("a"), await textsOf("z")];
    for (const writer of writers) {
      const count = (texts: readonly string[], text: string): number =>
        texts.filter((one) => one === text).length;
      const chain = [
        Number((await kv.get(`a${writer}`))!.text()),
        Number((await kv.get(`z${writer}`))!.text()),
        count(inA, `${writer}`),
        count(inZ, `${writer}`),
        count(inZ, `${writer} alone`),
      ];
      expect([chain, chain[0]! - chain.at(-1)! <= 1]).toEqual([chain.toSorted((x, y) => y - x), true]);
      expect(chain[2]).toBe(chain[3]);
    }
  }
});

slow.test(
  "a symbolic link is preserved, a pipe stays a pipe, and a directory is refused",
  inRealTime(async () => {
    await using served = await serve({ nodes: [{ name: "n1" }] });
    await served.cluster.at(1).kv.put("a", "1");
    const place = await mkdtemp(join(directory, "places-"));
    await writeFile(join(place, "old"), "old");
    await symlink("old", join(place, "link"));
    expect((await served.carillon(["backup", "save", join(place, "link")])).code).toBe(0);
    expect((await lstat(join(place, "link"))).isSymbolicLink()).toBe(true);
    expect((await served.carillon(["backup", "inspect", join(place, "old")])).code).toBe(0);
    const pipe = join(place, "pipe");
    await Bun.spawn(["mkfifo", pipe]).exited;
    const reader = Bun.spawn(["cat", pipe], { stdout: "pipe" });
    expect((await served.carillon(["backup", "save", pipe])).code).toBe(0);
    expect(await new Response(reader.stdout).text()).toStartWith("carillon backup 1\n");
    expect((await lstat(pipe)).isFIFO()).toBe(true);
    const refused = await served.carillon(["backup", "save", place]);
    expect([refused.code, refused.stderr]).toEqual([2, expect.stringContaining("it is a directory")]);
    expect((await readdir(place)).filter((name) => name.endsWith(".part"))).toEqual([]);
  }),
);
