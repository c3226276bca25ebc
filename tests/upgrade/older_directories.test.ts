/**
 * Directories that release d04397d wrote open without loss. tests/data/d04397d.json holds four of
 * them: `a`, `b` and `c` of First steps with their file, after a few writes at each, stopped by
 * SIGTERM; and `alone`, of an embedded node with small checkpoints, closed. Each file is stored without its
 * trailing zeros, deflated.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdirSync, truncateSync, writeFileSync } from "node:fs";
import { mkdtemp, readdir, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { inflateRawSync } from "node:zlib";
import { open } from "../../mod.ts";
import { freePorts } from "../harness/ports.ts";
import written from "../data/d04397d.json";
import { Running, runProgram } from "../harness/program.ts";
import { onVirtualTimeUnlessBinary } from "../harness/virtual_time.ts";
import { expectNoDamage } from "./unpack.ts";

onVirtualTimeUnlessBinary();

let root: string;

beforeAll(async () => {
  root = await mkdtemp(join(tmpdir(), "carillon-older-"));
  for (const [directory, files] of Object.entries(written.directories)) {
    mkdirSync(join(root, directory));
    for (const [name, { bytes, deflated }] of Object.entries(files)) {
      const path = join(root, directory, name);
      writeFileSync(path, inflateRawSync(Buffer.from(deflated, "base64")), { mode: 0o600 });
      truncateSync(path, bytes);
    }
    // They were moved here after their nodes had stopped.
    expect(await runProgram(["journal", "adopt", join(root, directory), "--moved"])).toMatchObject({
      code: 0,
      stderr: "",
    });
  }
});

afterAll(() => rm(root, { recursive: true }));

test("a standalone node finds its keys and logs, from before its checkpoint and after it", async () => {
  const data = join(root, "alone");
  using intact = expectNoDamage();
  await using node = await open({ data, onNotice: intact.onNotice });
  const items = await Array.fromAsync(node.kv.list({ prefix: "item/" }));
  expect(items.map((item) => [item.key, item.text()])).toEqual(
    Array.from({ length: 40 }, (_, i) => [`item/${String(i).padStart(2, "0")}`, `value ${i} `.repeat(20)]),
  );
  expect((await node.kv.get("late"))?.json()).toEqual({ after: "the checkpoint" });
  const { records } = await node.log("audit").read({ from: 0 });
  expect(records.map((record) => record.text())).toEqual(["first", "third"]);
  expect(await readdir(data)).toContain("members");
});

test(
  "three nodes start with the file they had; one of them without it is refused, also the first time",
  async () => {
    const alone = await runProgram(["dev", "--data", join(root, "a"), "--port", "0"]);
    expect([alone.code, alone.stderr]).toEqual([
      2,
      expect.stringMatching(/other nodes have written in it \(.*\), and this configuration has dev alone/),
    ]);

    const ports = await freePorts(6);
    const config = join(root, "carillon.toml");
    writeFileSync(
      config,
      written.config.replace(
        /127\.0\.0\.1:201(\d)(\d)/g,
        (_, kind, node) => `127.0.0.1:${ports[3 * Number(kind) + Number(node) - 1]}`,
      ),
    );
    const nodes: Running[] = [];
    try {
      for (const [index, name] of ["a", "b", "c"].entries()) {
        const args = [
          "--node.name",
          name,
          "--node.data",
          join(root, name),
          "--listen.http",
          `127.0.0.1:${ports[3 + index]}`,
        ];
        nodes.push(await Running.start(["start", "--config", config, ...args]));
      }
      for (const [index] of nodes.entries()) {
        const url = `http://127.0.0.1:${ports[3 + index]}`;
        const { entries } = await (await fetch(`${url}/v1/kv?prefix=`)).json() as {
          readonly entries: readonly Record<string, unknown>[];
        };
        expect(entries.map(({ key, version, text }) => [key, version, text])).toEqual([
          ["once", "0055153ec14ee9000100", "made once"],
          ["user/ada", "0055153e7514ab000100", "hello"],
          ["user/bob", "0055153e81b91d000100", '{"name":"Bob"}'],
        ]);
        const log = await (await fetch(`${url}/v1/logs/audit/records?from=0`)).json() as {
          readonly records: readonly { readonly text: string }[];
        };
        expect(log.records.map(({ text }) => text)).toEqual(["record one", "record two", "record three"]);
      }
      expect(
        (await fetch(`http://127.0.0.1:${ports[3]}/v1/kv/new`, { method: "PUT", body: "goes on" })).status,
      ).toBe(201);
    } finally {
      for (const node of nodes) await node[Symbol.asyncDispose]();
    }
  },
  60_000,
);
