/** Reads the files that rollouts of 0.3.0 keep in a deployment directory. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { rebuiltIn } from "../../edge/cli/deploy/added.ts";
import type { Plan } from "../../edge/cli/deploy/platform.ts";
import { Directory } from "../../edge/cli/rollout/directory.ts";
import { Seen } from "../../edge/cli/rollout/seen.ts";
import { Workspace } from "../../edge/cli/rollout/workspace.ts";

const path = join(import.meta.dir, "../data/deployment_0.3.0");

test("the nodes that a restore has rebuilt", () => {
  const text = readFileSync(join(path, "added.toml"), "utf8");
  expect(rebuiltIn({ path, text })).toEqual(["sin-1", "sin-2"]);
});

test("the roles that an interrupted restore has yet to set", async () => {
  expect(await Directory.prototype.savedRoles.call({ path } as Directory)).toEqual([[
    ...["audit", "--acceptors", "fra-1,iad-1,sin-1", "--learners", "fra-1,iad-1,sin-1,sin-2"],
    ...["--q1", "2", "--q2", "2"],
  ]]);
});

test("the versions that a copy has seen", async () => {
  const seen = await Seen.in(new Workspace(path, {} as Plan));
  const follows = (digest: string) => seen.follows("secrets/token", { digest }, undefined, null);
  expect(await follows("2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881")).toBe(true);
  expect(await follows("0".repeat(64))).toBe(false);
});
