/** A node of 0.3.0 cannot see a hold at its own level, and reports that level as final. */
import { expect, test } from "bun:test";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { runProgram } from "../harness/program.ts";
import { startServer } from "../harness/server.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

test.each([[4, true], [currentLevel, false]])(
  "upgrade finish at level %d warns: %p",
  async (commandLevel, warns) => {
    await using node = await startServer(() =>
      Response.json({ commandLevel }, { headers: { "carillon-position": "0".repeat(20) } })
    );
    const { code, stdout, stderr } = await runProgram(["upgrade", "finish", "--url", node.url]);
    expect(stdout).toContain(`${commandLevel}`);
    expect([code, stderr.includes("runs an earlier release")]).toEqual([0, warns]);
  },
);
