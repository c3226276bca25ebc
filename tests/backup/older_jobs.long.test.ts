/** The command lines of 0.3.0 and 0.4.0 back up and restore jobs at current nodes. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { runProgram } from "../harness/program.ts";
import { fill, jobsOf, yearMs } from "./queues.ts";
import { serve } from "./served.ts";

const [v3, v4] = ["1c42a026", "337f80f8"];

needsRelease(v3, v4)("both save all jobs, 0.4.0 restores them, and 0.3.0 says that it cannot", async () => {
  await using served = await serve();
  await using oldest = await OlderRelease.of(v3);
  await using older = await OlderRelease.of(v4);
  const run = ({ command }: OlderRelease, ...args: string[]) =>
    runProgram(["backup", ...args], { command, env: { CARILLON_URL: served.url }, cwd: served.directory });
  await using client = await open(served.url);
  const [log, many] = [client.log("jobs"), client.log("many")];
  await fill(log, false);
  // If retention runs between its restores, 0.4.0 takes the cancelled record for a missing job.
  await log.retain(null);
  await many.create({ consumers: ["w"] });
  for (let left = 21; left > 0; left--) await many.appendAll(Array(1_000).fill(""), { delayMs: yearMs });
  const before = await jobsOf(log);
  const expectAll = async () => {
    expect(await jobsOf(log)).toEqual(before);
    expect([await log.consumers(), await many.consumers()]).toMatchObject([[{ name: "w" }], [{
      delayed: 21_000,
    }]]);
  };
  const deleteAll = () => Promise.all([log.delete({ insist: true }), many.delete({ insist: true })]);
  for (const release of [older, oldest]) {
    expect(await run(release, "save", "old")).toMatchObject({ code: 0 });
    expect(await run(release, "inspect", "old")).toMatchObject({ code: 0 });
  }

  await deleteAll();
  const refused = await run(oldest, "restore", "old");
  expect([refused.code > 0, refused.stderr]).toEqual([
    true,
    expect.stringContaining("need-carillon-0.4.0-or-later"),
  ]);
  expect(await served.carillon(["backup", "restore", "old", "--existing", "replace"])).toMatchObject({
    code: 0,
  });
  await expectAll();

  await deleteAll();
  for (const flags of [[], ["--existing", "replace"], ["--existing", "keep"]]) {
    expect(await run(older, "restore", "old", ...flags)).toMatchObject({ code: 0 });
    await expectAll();
  }

  // Other clients get the `J` blocks, which 0.3.0 refuses.
  await served.shell(`C backup save new; curl -sf ${served.url}/v1/backup -o curl`);
  for (const file of ["new", "curl"]) {
    expect((await run(oldest, "inspect", file)).stderr).toContain("damaged");
  }
  await deleteAll();
  expect(await run(older, "restore", "new")).toMatchObject({ code: 0 });
  await expectAll();
}, 240_000);
