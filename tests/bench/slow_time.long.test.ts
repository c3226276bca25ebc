/** The library that emulates a whole core by slowing a server's time. */
import { expect } from "bun:test";
import { removeDirectory, scratchDirectory, switchMeter } from "../../bench/systems/processes.ts";
import { slowTime } from "../../bench/systems/slow_time.ts";
import { needs } from "../harness/prerequisite.ts";
import { elapse } from "../harness/until.ts";

const canRun = process.platform === "linux" && Bun.which("cc") !== null;

/** For each line of input, waits that long and prints its clocks. */
const server = `for await (const line of console) {
  await new Promise((resolve) => setTimeout(resolve, Number(line)));
  console.log(JSON.stringify({ mono: performance.timeOrigin + performance.now(), wall: Date.now() }));
}`;

needs("Linux and a C compiler", canRun)(
  "a server and this process share a slowed time, and sleep through its waits",
  async () => {
    const directory = await scratchDirectory();
    try {
      using time = await slowTime(directory, 10);
      await using child = Bun.spawn([process.execPath, "-e", server], {
        env: { ...process.env, ...time.env },
        stdin: "pipe",
      });
      const lines = child.stdout.getReader();
      /** Returns the real milliseconds. No bound here depends on the machine's speed. */
      const wait = async (ms: number): Promise<number> => {
        const [startedAt, before] = [Bun.nanoseconds(), Date.now()];
        child.stdin.write(`${ms}\n`);
        const { mono, wall } = JSON.parse(new TextDecoder().decode((await lines.read()).value));
        expect(wall).toBeWithin(before + ms - 2, Date.now() + 3);
        expect(mono).toBeWithin(before + ms - 50, Date.now() + 50);
        return (Bun.nanoseconds() - startedAt) / 1e6;
      };
      await wait(0);
      await time.slowFor(60_000);
      const switches = switchMeter(child.pid);
      for (let turn = 0; turn < 5; turn++) expect(await wait(20)).toBeGreaterThan(180);
      // If only the clock were slowed, each wait would end early about 60 times.
      expect(switches()).toBeLessThan(150);
      const startedAt = Bun.nanoseconds();
      await elapse(20, "the timers of this process are the subject");
      expect((Bun.nanoseconds() - startedAt) / 1e6).toBeGreaterThan(180);
    } finally {
      await removeDirectory(directory);
    }
  },
);

needs("Linux and a C compiler", canRun)(
  "a period costs its lag once, and this process gets its clocks back",
  async () => {
    const directory = await scratchDirectory();
    try {
      const [unixMs, timer] = [Date.now, setTimeout];
      {
        using time = await slowTime(directory, 10);
        await time.slowFor(200);
        await elapse(300, "the period ends");
        expect(Date.now() - unixMs()).toBeLessThan(-170);
        expect(unixMs() - Date.now()).toBeLessThan(190);
      }
      expect([Date.now, setTimeout]).toEqual([unixMs, timer]);
    } finally {
      await removeDirectory(directory);
    }
  },
);
