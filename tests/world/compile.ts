/** Runs the whole-node simulator compiled ahead of time. */
import { join } from "node:path";
import process from "node:process";
import { withCompiled } from "../harness/compile.ts";
import { root, run } from "../planted/copy.ts";

/** Implements `--compiled`, and returns the exit code. */
export async function rerunCompiled(): Promise<number> {
  // This tree has the planted bug already, and an executable cannot list the patches.
  const args = process.argv.slice(2).filter((word, index, all) =>
    !/^--(compiled|planted)/.test(word) && all[index - 1] !== "--planted"
  );
  const { code } = await withCompiled(
    join(root, "tests/world/cli.ts"),
    (command) => run([...command, ...args], { output: "shown" }),
  );
  return code ?? 1;
}
