/** Types docs/operating/sizing.md from top to bottom, and checks its figures. */
import { expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { open } from "../../mod.ts";
import { printedStart } from "../harness/operator.ts";
import { freePorts } from "../harness/ports.ts";
import { type Ended, Running, runProgram } from "../harness/program.ts";
import { until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { examplesOf, Reader } from "./console.ts";

onVirtualTime();

const page = readFileSync(join(import.meta.dir, "../../docs/operating/sizing.md"), "utf8");

test(
  "a region grows to six nodes, of which each holds half of the keys and applies half of the writes",
  async () => {
    const cwd = mkdtempSync(join(tmpdir(), "carillon-sizing-"));
    await using stack = new AsyncDisposableStack();
    stack.defer(() => rmSync(cwd, { recursive: true, force: true }));
    const addresses = (await freePorts(12)).map((port) => `127.0.0.1:${port}`);
    const urls = addresses.slice(0, 6).map((address) => `http://${address}`);
    const run = async (command: string): Promise<string> => {
      const words = command.replaceAll("'", "").split(" ");
      const invited = command.startsWith("nodes invite")
        ? command.match(/(?<=fra-)\d/g)!.map((id) => Number(id) - 1)
        : [];
      const more = invited.length === 0 ? [] : [
        ...["--link", invited.map((at) => addresses[6 + at]).join()],
        ...["--http", invited.map((at) => urls[at]).join()],
      ];
      const { code, stdout, stderr } = await runProgram([...words, ...more], {
        cwd,
        env: { CARILLON_URL: urls[0]! },
      });
      expect([command, code], stderr).toEqual([command, 0]);
      for (const line of stdout.split("\n").slice(0, invited.length)) {
        const { words, env } = printedStart(line);
        stack.use(await Running.start(words, { cwd, env }));
      }
      for (const at of invited) {
        for (const probe of ["status", "nodes invite probe --dry-run"]) {
          let ended: Ended;
          await until(
            () => `${probe} at ${urls[at]}: ${ended.stdout}${ended.stderr}`,
            async () => (ended = await runProgram([...probe.split(" "), "--url", urls[at]!])).code === 0,
          );
        }
      }
      return stdout;
    };
    const first = "--node.name fra-1 --node.data ./data";
    const file = await run(
      `init ${first} --node.region fra --listen.link ${addresses[6]} --listen.http ${addresses[0]}`,
    );
    writeFileSync(join(cwd, "carillon.toml"), file);
    stack.use(await Running.start(`start ${first}`.split(" "), { cwd }));
    for (const name of ["fra-2", "fra-3"]) {
      await run(`nodes invite ${name} --region fra`);
    }
    await run("regions add fra");
    const client = stack.use(await open(urls[0]!));
    const keys = ["a", "m"].flatMap((tenant) =>
      Array.from({ length: 100 }, (_, at) => `fra/tenant/${tenant}/${at}`)
    );
    await Promise.all(keys.map((key) => client.kv.put(key, "before")));

    const reader = new Reader();
    for (const example of examplesOf(page)) {
      const command = example.command.slice("carillon ".length);
      if (command === "keys stats") {
        await until(
          "the balancer has moved keys",
          async () => reader.compare(example, await run(command)) === null,
          120_000,
        );
      } else expect(reader.compare(example, await run(command))).toBeNull();
    }

    const ofNodes = (metric: string): Promise<number[]> =>
      Promise.all(urls.map(async (url) => {
        const text = await (await fetch(`${url}/metrics`)).text();
        const series = text.matchAll(new RegExp(`^${metric}\\{group="(?:main|fra\\.2)".* (\\d+)$`, "gm"));
        return [...series].reduce((sum, [, value]) => sum + Number(value), 0);
      }));
    await until(
      "each node has half",
      async () => (await ofNodes("carillon_kv_entries")).every((count) => count === 100),
    );
    const before = await ofNodes("carillon_apply_commands_total");
    expect((await client.kv.getMany(keys)).map((entry) => entry?.text())).toEqual(keys.map(() => "before"));
    await Promise.all(keys.map((key) => client.kv.put(key, "after")));
    await until("each node has applied half", async () => {
      const after = await ofNodes("carillon_apply_commands_total");
      return after.every((count, at) => Math.abs(count - before[at]! - 100) <= 5);
    });
    for (const [, command] of page.matchAll(/^\| [^|]+ \| `carillon ([^`]+)`/gm)) await run(command!);
    expect(await run("keys ls")).toBe("\t\tmain\n");
  },
  120_000,
);

test("the table of keys follows from the memory budget, and from what keys take in the index", async () => {
  const rows = Array.from(
    page.matchAll(/^\| (\d+) \| ([\d ]+) \| ([\d ]+) \|$/gm),
    (row) => row.slice(1).map((text) => Number(text.replaceAll(" ", ""))),
  );
  expect(rows.length).toBe(3);
  const cells = rows.flatMap(([memoryMb, plain, expiring]) => [
    { memoryMb, keys: plain, options: {} },
    { memoryMb, keys: expiring, options: { ttlMs: 86_400_000 } },
  ]);
  for (const { memoryMb, keys, options } of cells) {
    await using node = await open({ memoryMb: memoryMb! });
    const used = async (): Promise<number> => (await node.status()).memory!.keyBytes;
    const [empty, count] = [await used(), 20_000];
    for (let from = 0; from < count; from += 2_000) {
      const key = (at: number): string => `${Math.imul(from + at, 2_654_435_761) >>> 0}/`.padEnd(40, "x");
      await Promise.all(Array.from({ length: 2_000 }, (_, at) => node.kv.put(key(at), "", options)));
    }
    const keyBytes = await until("the index is measured", async () => await used() - empty);
    const fitting = (await node.status()).memory!.keyBytesMax / (keyBytes / count);
    expect(fitting / keys!).toBeWithin(0.9, 1.25);
  }
});
