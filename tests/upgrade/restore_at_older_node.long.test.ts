/** This release's command line restores a queue at a node that cannot list jobs. */
import { expect } from "bun:test";
import { join } from "node:path";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { runProgram } from "../harness/program.ts";

needsRelease("337f80f8")(
  "a queue that was created again and trimmed is restored at a node of 0.4.0",
  async () => {
    await using older = await OlderRelease.of("337f80f8");
    await using node = await (await older.library()).open({ http: { host: "127.0.0.1", port: 0 } });
    const [log, file] = [node.log("jobs"), join(older.directory, "jobs.carillon")];
    const run = (...args: string[]) => runProgram([...args, "--url", node.url!]);
    await log.create({ consumers: ["w"], first: 1 });
    await log.append("reminder", { id: "ada", delayMs: 3_600_000 });
    expect(await run("backup", "save", file)).toMatchObject({ code: 0 });
    await log.delete();
    await log.create({ first: 1 });
    const { code, stderr } = await run("backup", "restore", file, "--existing", "keep");
    expect(code, stderr).toBe(0);
    expect(await log.consumer("w").info()).toMatchObject({ delayed: 1 });
  },
  60_000,
);
