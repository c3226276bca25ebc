/** Names the source of a run, since a seed replays only on the same code. */
import { spawnSync } from "node:child_process";

/** Ends with `-dirty` if there are uncommitted changes. */
export function currentCommit(): string {
  const args = ["describe", "--always", "--dirty", "--abbrev=8", "--exclude=*"];
  return spawnSync("git", args, { cwd: import.meta.dir, encoding: "utf8" }).stdout?.trim() || "unknown";
}
