/** A deployment that 0.2.0 has generated and started, upgraded by the printed commands. */
import { expect } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { needsRelease, OlderRelease } from "../../../harness/older_release.ts";
import { freePorts } from "../../../harness/real_cluster.ts";
import {
  bring,
  bringFiles,
  deployed,
  newFolder,
  restarts,
  runHere,
  severalOnLoopback,
  underLoad,
} from "../deploy/kit.ts";
import { Machine, withMachine } from "../deploy/machine.ts";

const release = "a419f3e2";

(OlderRelease.exists(release) ? withMachine : needsRelease(release))(
  "its nodes restart one by one under load",
  async () => {
    await using older = await OlderRelease.of(release);
    await using machine = await Machine.make();
    const cwd = newFolder();
    try {
      const [written, directory] = [join(cwd, "deploy/systemd"), "/root/deploy"];
      const { text, urls } = severalOnLoopback(await freePorts(6));
      writeFileSync(join(cwd, "carillon.toml"), text);
      runHere([...older.command, "deploy", "systemd", "--tls"], { cwd });
      runHere([
        process.execPath,
        "build",
        "--compile",
        "edge/main.ts",
        "--outfile",
        join(written, "carillon"),
      ], { cwd: older.directory });
      bringFiles(machine, written, directory);
      rmSync(join(written, "carillon"));
      machine.write(
        "/usr/local/bin/systemctl",
        readFileSync(join(import.meta.dir, "../deploy/systemctl.sh"), "utf8"),
        0o755,
      );
      const token = readFileSync(join(written, "secrets/token"), "utf8").trim();
      const secure = urls.map((url) => url.replace("http:", "https:"));
      const env = { CARILLON_URL: secure.join(), CARILLON_TOKEN: token, CARILLON_CA: "secrets/tls/ca.crt" };
      const started =
        "sh up.sh && until carillon status --quiet; do sleep 0.5; done && carillon kv put early kept";
      expect(await machine.run(started, { directory, env })).toMatchObject({ code: 0 });

      expect(await deployed(cwd, ["systemd", "--force"])).toContain("sh up.sh");
      bring(machine, written, directory);
      const { done } = await underLoad(machine, { urls: secure, token, script: "sh up.sh", directory });
      expect([done.code, done.stderr, restarts(done)]).toEqual([0, "", ["a", "b", "c"]]);
      expect((await machine.run("sh cli.sh kv get early", { directory })).stdout).toBe("kept");
    } finally {
      rmSync(cwd, { recursive: true, force: true });
    }
  },
  300_000,
);
