/** Mistakes that the library would otherwise accept silently: each gets one warning, and the call behaves as before. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { open } from "../../mod.ts";

const root = join(import.meta.dirname, "../..");

/** Warnings are printed once per process, so each program gets its own. `c` is embedded, or a client of that node. */
async function run(
  body: string,
  { flavour = "embedded", runtime = [process.execPath, "-e"] } = {},
): Promise<{ readonly out: string; readonly warnings: readonly string[] }> {
  const program = `
    import { open } from ${JSON.stringify(join(root, "mod.ts"))};
    import { open as connect } from ${JSON.stringify(join(root, "client.ts"))};
    const node = await open({ http: { host: "127.0.0.1", port: 0 } });
    const c = ${
    { embedded: "node", remote: "await open(node.url)", client: "await connect(node.url)" }[flavour]
  };
    ${body}
    await c.close();
    await node.close();`;
  const child = Bun.spawn([...runtime, program], {
    cwd: root,
    stderr: "pipe",
    env: { ...process.env, NO_COLOR: "1", FORCE_COLOR: undefined },
  });
  const [out, errors] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
  ]);
  expect({ code: await child.exited, errors }).toMatchObject({ code: 0 });
  return { out, warnings: errors.split("\n").filter((line) => line !== "") };
}

const mistakes: readonly (readonly [code: string, warning: string])[] = [
  [`c.kv.put("k", "v", { ifVersion: undefined })`, "kv.put got ifVersion: undefined"],
  [
    `c.kv.put("k", "v", { ttl: 60 })`,
    'kv.put ignores the unknown option "ttl"; did you mean "ttlMs" (in milliseconds)?',
  ],
  [`c.kv.put("k", "v", { version: null })`, '"version"; did you mean "ifVersion"?'],
  [`c.kv.put("k", "v", 60)`, "kv.put got a number in place of an options object"],
  [`c.kv.get("k").then((entry) => c.kv.renew("k", entry.version, 50))`, "kv.renew did nothing"],
  [`c.kv.get("k", { consistancy: "local" })`, 'did you mean "consistency"?'],
  [`c.kv.get("k", { toString: 1 })`, 'kv.get ignores the unknown option "toString"; its options are'],
  [`c.kv.get("k", new AbortController().signal)`, "pass { signal }"],
  [
    `Array.fromAsync(c.kv.list({ prefx: "k" }))`,
    'kv.list ignores the unknown option "prefx"; did you mean "prefix"?',
  ],
  [`c.kv.lock("l", { wait: 5 }).then((lock) => lock.release())`, 'did you mean "waitMs"'],
  [`c.txn().get("k").put("t", "v", { ifVersion: null }).commit()`, "use txn.check(key, entry)"],
  [`c.txn().put("t", "v").commit({ timeout: 5 })`, 'txn.commit ignores the unknown option "timeout"'],
  [`c.log("a").create({ retension: {} })`, 'did you mean "retention"?'],
  [`c.log("a").append("x", { expect: undefined })`, "log.append got expect: undefined"],
  [`c.log("a").read({ offset: 0 })`, 'did you mean "from"?'],
  [`c.log("a").consumer("w").take({ lease: 5 })`, 'consumer.take ignores the unknown option "lease"'],
  [`c.log("a").consume("v", { maxAttempts: 2 }).return()`, 'did you mean "maxTries"?'],
  [`c.multicast(["main"], "x", { idempotenceKey: "a" })`, 'did you mean "idempotencyKey"?'],
  [`connect(node.url, { tokn: "a" }).then((one) => one.close())`, 'did you mean "token"?'],
];

test.each(["embedded", "remote", "client"])("%s: each mistake gets one warning", async (flavour) => {
  const { warnings } = await run(mistakes.map(([code]) => `await ${code}; await ${code};`).join("\n"), {
    flavour,
  });
  expect(warnings).toEqual(mistakes.map(([, warning]) => expect.stringContaining(warning)));
});

test.each(["embedded", "remote"])(
  "%s: correct calls get none, whatever they pass on internally",
  async (flavour) => {
    const { warnings } = await run(
      `await c.kv.put("k", "v", { ifEntry: null, ttlMs: undefined, signal: undefined });
    await (await c.kv.lock("l", { ttlMs: 5000, waitMs: 5000, note: "x" })).release();
    await c.log("a").create({ retention: { records: 9 } });
    await c.log("a").append("x");
    for await (const job of c.log("a").consume("w", { batch: 1, leaseMs: 9000 })) { await job.done(); break; }
    await (await open()).close();
    await (await open({ data: undefined, durability: "memory" })).close();`,
      { flavour },
    );
    expect(warnings).toEqual([]);
  },
);

test("open warns when it starts a private node that was probably not intended", async () => {
  const { warnings } = await run(
    `for (const target of [undefined, undefined, { url: node.url }, { path: "x" }, { data: undefined }, new URL(node.url)]) {
      await (await open(target)).close();
    }`,
  );
  expect(warnings).toEqual(
    [
      "open(undefined) starts a private in-memory node",
      "open(url)",
      'did you mean "data"?',
      "data: undefined",
      "url.href",
    ]
      .map((warning) => expect.stringContaining(warning)),
  );
});

test("open checks the options inside its options", async () => {
  const { warnings } = await run(
    `const groups = [{ name: "main", keys: [{ start: "a" }], learner: ["n1"] }];
    await (await open({ topology: { nodes: [{ name: "n1" }], groups }, checkpoints: { everyByte: 1 } })).close();`,
  );
  expect(warnings).toEqual(
    ["from", "learners", "everyBytes"].map((name) => expect.stringContaining(`did you mean "${name}"?`)),
  );
  await expect(open({ http: { port: 0 } as never })).rejects.toMatchObject({ code: "config" });
});

const deno = [join(root, "node_modules/.bin/deno"), "eval"];

test.each([
  ["Bun", "embedded", [process.execPath, "-e"]],
  ["Bun", "remote", [process.execPath, "-e"]],
  ["Deno", "embedded", deno],
])("%s, %s: console.log shows values", async (_, flavour, runtime) => {
  const { out } = await run(
    `await c.kv.put("the/key", { json: { name: "Ada" } });
    await c.kv.put("cbor", { cbor: { town: "Ulm" } });
    await c.kv.put("watched", "of a watch");
    await c.kv.put("bytes", Uint8Array.of(255, 77));
    for (const key of ["the/key", "cbor", "bytes"]) console.log(await c.kv.get(key));
    for await (const change of c.kv.watch({ key: "watched" })) { console.log(change); break; }
    for (const name of ["record", "job"]) { await c.log(name).create(); await c.log(name).append("of a " + name); }
    console.log((await c.log("record").read()).records[0]);
    for await (const job of c.log("job").consume("w")) { console.log(job); break; }
    await c.multicast(["main"], "of a message");
    for await (const event of c.deliveries(["main"], { after: "start" })) { console.log(event); break; }`,
    { flavour, runtime },
  );
  const shown = [
    "the/key",
    "Ada",
    "Ulm",
    "255, 77",
    "of a watch",
    "of a record",
    "of a job",
    "tries",
    "of a message",
  ];
  for (const part of shown) expect(out).toContain(part);
});

test.each(["embedded", "remote"])("%s: a condition takes the entry or null", async (flavour) => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 } });
  await using client = await open(node.url!);
  const c = flavour === "remote" ? client : node;
  const { kv } = c;
  const none = await kv.get("k");
  expect((await kv.put("k", "first", { ifEntry: none })).ok).toBe(true);
  const first = await kv.get("k");
  expect((await kv.put("k", "lost", { ifEntry: none })).ok).toBe(false);
  expect((await kv.delete("k", { ifEntry: none })).ok).toBe(false);
  expect((await c.txn().check("k", none).delete("k").commit()).ok).toBe(false);
  expect((await c.txn().check("k", first).put("k", "second").commit()).ok).toBe(true);
  expect((await kv.put("k", "lost", { ifEntry: first })).ok).toBe(false);
  expect((await kv.delete("k", { ifEntry: first })).ok).toBe(false);
  expect((await c.txn().check("k", first).delete("k").commit()).ok).toBe(false);
  for (const options of [{ ifEntry: undefined }, { ifEntry: "text" }, { ifEntry: null, ifVersion: null }]) {
    await expect(kv.put("k", "lost", options as never)).rejects.toMatchObject({ code: "bad-request" });
  }
  const second = (await kv.get("k"))!;
  expect(second.text()).toBe("second");
  expect(await kv.delete("k", { ifEntry: second })).toMatchObject({ ok: true, existed: true });
  expect(await kv.delete("k", { ifEntry: second })).toMatchObject({ ok: false, current: null });
});

test("renew reports over HTTP whether it did anything", async () => {
  await using node = await open();
  await node.kv.put("stays", "v");
  await node.kv.put("expires", "v", { ttlMs: 60_000 });
  for (const [key, renewed] of [["stays", false], ["expires", true]] as const) {
    const init = { method: "POST", headers: { "carillon-ttl": "90" } };
    const response = await node.fetch(new Request(`http://localhost/v1/renew?key=${key}`, init));
    expect(await response.json()).toMatchObject({ renewed });
  }
});
