/** install.sh with this machine's `sh`. install.long.test.ts has all its cases, in several shells. */
import { expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { run } from "../../tools/release/run.ts";
import { smallRelease } from "./small_release.ts";

test.skipIf(process.platform === "win32")(
  "install.sh verifies a release and installs its program",
  async () => {
    const folder = mkdtempSync(join(tmpdir(), "carillon-install-"));
    try {
      const [release, to] = [smallRelease(join(folder, "release")), join(folder, "bin")];
      const script = join(import.meta.dir, "../../install.sh");
      // cd looks for a relative folder in CDPATH, and prints what it finds.
      const options = { cwd: folder, environment: { ...process.env, HOME: folder, CDPATH: folder } };
      expect(await run(["sh", script, "--help"], options)).toStartWith("Usage: sh install.sh");
      expect(await run(["sh", script, "--release", release, "--to", "bin"], options)).toContain(
        "checksum verified",
      );
      expect(await run([join(to, "carillon")])).toStartWith(`1.2.3-${process.platform}-${process.arch}`);
    } finally {
      rmSync(folder, { recursive: true, force: true });
    }
  },
);
