/** The library that gives servers the paper's slow disk. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { removeDirectory, scratchDirectory } from "../../bench/systems/processes.ts";
import { checkDelayed, slowSyncs, syncDelayMs } from "../../bench/systems/slow_syncs.ts";
import { needs } from "../harness/prerequisite.ts";

const canRun = process.platform === "linux" && Bun.which("cc") !== null;

needs("Linux and a C compiler", canRun)(
  "each kind of sync is counted and delayed, and a plain write is neither",
  async () => {
    const directory = await scratchDirectory();
    try {
      const syncs = await slowSyncs(directory);
      const file = join(directory, "file");
      const call = (code: string): { syncs: number; ms: number } => {
        const before = syncs.count();
        const program = `const fs = require("node:fs"), { promisify } = require("node:util");
        const plain = fs.openSync(process.argv[1], fs.constants.O_RDWR | fs.constants.O_CREAT);
        const durable = fs.openSync(process.argv[1], fs.constants.O_RDWR | fs.constants.O_DSYNC);
        const startedAt = performance.now();
        ${code};
        console.log(performance.now() - startedAt);`;
        const { stdout, stderr, exitCode } = Bun.spawnSync([process.execPath, "-e", program, file], {
          env: { ...process.env, ...syncs.env },
        });
        expect(exitCode, String(stderr)).toBe(0);
        return { syncs: syncs.count() - before, ms: Number(String(stdout)) };
      };
      syncs.delay(50);
      expect(call(`await promisify(fs.write)(plain, Buffer.from("ab"), 0, 2, 0)`).syncs).toBe(0);
      for (
        const code of [
          `await promisify(fs.write)(durable, Buffer.from("cd"), 0, 2, 1)`,
          "await promisify(fs.fdatasync)(plain)",
          "fs.fsyncSync(plain)",
        ]
      ) {
        const { syncs, ms } = call(code);
        expect(syncs, code).toBe(1);
        expect(ms, code).toBeGreaterThanOrEqual(50);
      }
      expect(await Bun.file(file).text()).toBe("acd");
      const failing = `require("node:assert").throws(() => fs.fsyncSync(999), { code: "EBADF" })`;
      expect(call(failing).syncs).toBe(0);
    } finally {
      await removeDirectory(directory);
    }
  },
  60_000,
);

test("a system whose writes are faster than the delay fails the experiment", () => {
  expect(() => checkDelayed("A", syncDelayMs - 1)).toThrow("Cannot delay the syncs of A");
  expect(() => checkDelayed("A", syncDelayMs)).not.toThrow();
});
