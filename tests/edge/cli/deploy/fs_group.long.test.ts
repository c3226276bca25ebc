/** The kubelet applies `fsGroup` by making every file of the volume group-writable. */
import { afterAll, expect, test } from "bun:test";
import { chmodSync, mkdtempSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fromSource, runProgram } from "../../../harness/program.ts";

const root = mkdtempSync(join(tmpdir(), "carillon-fs-group-"));
afterAll(() => rmSync(root, { recursive: true }));

test("only in the image, a node makes its key private again, and never one that all users could read", async () => {
  const [key, config] = [join(root, "node.key"), join(root, "carillon.toml")];
  writeFileSync(config, "");
  const inImage = { CARILLON_CONFIG: config, CARILLON_NODE_WHEN_REMOVED: "wait" };
  const init = async (env: Record<string, string>): Promise<number[]> => {
    const flags = ["--node.name", "a", "--node.data", join(root, "data"), "--node.key", key];
    const { code } = await runProgram(["init", ...flags], { command: fromSource, env });
    return [code, statSync(key).mode & 0o777];
  };
  expect(await init({})).toEqual([0, 0o600]);
  chmodSync(key, 0o660);
  expect([await init({}), await init(inImage)]).toEqual([[2, 0o660], [0, 0o600]]);
  chmodSync(key, 0o664);
  expect(await init(inImage)).toEqual([2, 0o664]);
});
