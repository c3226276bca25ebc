/** What the library prints, and how it takes conditions. */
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
    const node = await open({ http: { host: "127.0.0.1", port: 0 } });
    const c = ${{ embedded: "node", remote: "await open(node.url)" }[flavour]};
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

test.each(["embedded", "remote"])(
  "%s: correct calls print no warning, whatever they pass on internally",
  async (flavour) => {
    const { warnings } = await run(
      `await c.kv.put("k", "v", { ifEntry: null, ttlMs: undefined, signal: undefined });
    await (await c.kv.lock("l", { ttlMs: 5000, waitMs: 5000, note: "x" })).release();
    await c.log("a").create({ retention: { records: 9 } });
    await c.log("a").append("x");
    for await (const job of c.log("a").consume("w", { batch: 1, leaseMs: 9000 })) { await job.done(); break; }
    await (await open()).close();`,
      { flavour },
    );
    expect(warnings).toEqual([]);
  },
);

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
