/** A deployment of one node that 0.2.0 has generated and started. */
import { expect } from "bun:test";
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { needsRelease, OlderRelease } from "../../../harness/older_release.ts";
import { bring, newFolder, runHere } from "../deploy/kit.ts";
import { Machine, withMachine } from "../deploy/machine.ts";

const release = "a419f3e2";

(OlderRelease.exists(release) ? withMachine : needsRelease(release))(
  "its upgrade is held, interrupted, rolled back and finished",
  async () => {
    await using older = await OlderRelease.of(release);
    await using machine = await Machine.make();
    const cwd = newFolder();
    try {
      const [written, directory] = [join(cwd, "deploy/systemd"), "/root/deploy"];
      runHere([...older.command, "deploy", "systemd"], { cwd });
      runHere([
        process.execPath,
        "build",
        "--compile",
        "--bytecode",
        "--format=esm",
        "edge/main.ts",
        "--outfile",
        join(written, "old"),
      ], { cwd: older.directory });
      bring(machine, written, directory);
      machine.write(
        "/usr/local/bin/systemctl",
        readFileSync(join(import.meta.dir, "../deploy/systemctl.sh"), "utf8"),
        0o755,
      );
      const run = async (script: string, code: number = 0): Promise<string> => {
        const done = await machine.run(script, { directory });
        expect(done.code, `${script}: ${done.stdout}${done.stderr}`).toBe(code);
        return done.stdout + done.stderr;
      };
      const status = async (): Promise<unknown> => JSON.parse(await run("sh cli.sh status --ndjson"));
      await run("mv carillon new && ln old carillon && sh up.sh");

      await run(
        "ln -f new carillon; sh up.sh --hold >said & until grep -q ^installing said; do kill -0 $! || exit; sleep 0.1; done; kill $!; wait $!",
        130,
      );
      expect(await run("ls /run")).not.toContain(".rollout");
      expect(await run("sh up.sh && sh cli.sh kv put during kept")).toContain("held at command level 3");
      expect(await status()).toMatchObject({ commandLevel: 3, heldLevel: 3 });

      await run("ln -f old carillon && sh up.sh");
      expect(await status()).toMatchObject({ version: "0.2.0" });
      expect(await run("sh cli.sh kv get during")).toBe("kept");

      expect(await run("ln -f new carillon && sh up.sh && ./carillon rollout finish")).toContain(
        "all nodes have command level 4",
      );
      expect(await run("ln -f old carillon && sh up.sh", 2)).toContain("too old");
      await run("cmp new /usr/local/bin/carillon");
    } finally {
      rmSync(cwd, { recursive: true, force: true });
    }
  },
  400_000,
);
