/** `start` finds the data directory that its file names, or refuses. It never begins an empty store in its place. */
import { afterAll, expect } from "bun:test";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  realpathSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { open } from "../../../mod.ts";
import { fromSource, Running, runProgram } from "../../harness/program.ts";
import { slow } from "../../harness/slow.ts";

const root = realpathSync(mkdtempSync(join(tmpdir(), "carillon-data-")));
afterAll(() => rmSync(root, { recursive: true }));

/** A file in `etc`, and two other working directories. */
function scene() {
  const base = mkdtempSync(join(root, "scene-"));
  const at = (path: string): string => join(base, path);
  for (const name of ["etc", "old", "other"]) mkdirSync(at(name));
  writeFileSync(at("etc/token"), "secret\n");
  writeFileSync(
    at("etc/c.toml"),
    '[node]\nname = "n1"\n[listen]\nhttp = "127.0.0.1:0"\ntoken = "file:token"\n',
  );
  const args = (verb: string): string[] => [verb, "--config", at("etc/c.toml")];
  const from = (cwd: string) => ({ cwd: at(cwd), command: fromSource });
  return {
    at,
    /** Leaves a directory as an earlier release would. */
    async fill(directory: string, cluster = "carillon"): Promise<void> {
      await using node = await open({ data: at(directory), topology: { cluster, nodes: [{ name: "n1" }] } });
      await node.kv.put("from", directory);
    },
    async served(cwd: string): Promise<string | undefined> {
      await using running = await Running.start(args("start"), from(cwd));
      await using client = await open(String(running.first["http"]), { token: "secret" });
      return (await client.kv.get("from"))?.text();
    },
    async refusal(cwd: string): Promise<string> {
      const { code, stderr } = await runProgram(args("start"), from(cwd));
      expect(code).toBe(2);
      return stderr;
    },
    init: (cwd: string) => runProgram(args("init"), from(cwd)),
  };
}

slow.test("paths start at the file, and a directory that has vanished is not begun again", async () => {
  const { at, fill, served, refusal } = scene();
  await fill("etc/data");
  expect(await served("other")).toBe("etc/data");
  expect(existsSync(at("other/data"))).toBe(false);
  renameSync(at("etc/data"), at("unmounted"));
  expect(await refusal("etc")).toContain(
    `Only to begin an empty store, delete "${at("etc/c.toml.started")}"`,
  );
  rmSync(at("etc/c.toml.started"));
  expect(await served("etc")).toBeUndefined();
});

slow.test("data in the working directory stays in use, and is remembered", async () => {
  const { at, fill, served, refusal } = scene();
  await fill("old/data");
  expect(await served("old")).toBe("old/data");
  for (const cwd of ["etc", "other"]) {
    expect(await refusal(cwd)).toContain(`has run before in "${at("old/data")}"`);
  }
});

slow.test("a symbolic link to the file begins no store beside the link", async () => {
  const { at, fill, served } = scene();
  await fill("etc/data");
  await served("etc");
  for (const name of ["c.toml", "token"]) symlinkSync(at(`etc/${name}`), at(`other/${name}`));
  const { code, stderr } = await runProgram(["start", "-c", "c.toml"], {
    cwd: at("other"),
    command: fromSource,
  });
  expect([code, stderr]).toEqual([2, expect.stringContaining(`has run before in "${at("etc/data")}"`)]);
});

slow.test("two directories are ambiguous only if both are this node's", async () => {
  const { at, fill, served, refusal } = scene();
  await Promise.all([fill("etc/data"), fill("old/data"), fill("other/data", "another")]);
  expect(await refusal("old")).toContain(`both "${at("etc/data")}" and "${at("old/data")}"`);
  expect(await served("other")).toBe("etc/data");
});

slow.test("a token file in both directories is refused", async () => {
  const { at, fill, refusal } = scene();
  await fill("old/data");
  writeFileSync(at("old/token"), "another\n");
  expect(await refusal("old")).toContain(`both "${at("etc/token")}" and "${at("old/token")}" exist`);
});

slow.test("a first start from another directory needs init, since the data may be in a third", async () => {
  const { served, refusal, init } = scene();
  expect(await refusal("other")).toContain('create the directory, as "carillon init" does');
  await init("other");
  expect(await served("other")).toBeUndefined();
});

slow.test("an empty file begins no store", async () => {
  const { at, refusal } = scene();
  writeFileSync(at("etc/c.toml"), "\n");
  expect(await refusal("etc")).toContain("it is empty");
});

slow.test.each([
  ["start", { CARILLON_CONFIG: "" }, "CARILLON_CONFIG: it is empty"],
  ["start", { CARILLON_INVITATION: "" }, "CARILLON_INVITATION: it is empty"],
  ["dev", { CARILLON_NODE_DATA: "kept" }, "pass --node.data"],
  ["dev", { CARILLON_DATA: "kept" }, "pass --node.data"],
])("%s with %j is refused", async (verb, env, advice) => {
  const port = verb === "dev" ? "--port=0" : "--listen.http=0";
  const { code, stderr } = await runProgram([verb, port], { cwd: root, env, command: fromSource });
  expect([code, stderr]).toEqual([2, expect.stringContaining(advice)]);
});
