/** Which executable the generated scripts run. */
import { expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { scriptsOf } from "../../../../edge/cli/deploy/scripts.ts";
import { version } from "../../../../edge/version.ts";

/** Both programs print their release, whatever they are asked. */
function releaseThatRuns(image: string | null, beside: string, inPath: string): string {
  const folder = mkdtempSync(join(tmpdir(), "carillon-scripts-"));
  try {
    mkdirSync(join(folder, "bin"));
    for (const [name, release] of Object.entries({ "carillon": beside, "bin/carillon": inPath })) {
      writeFileSync(join(folder, name), `#!/bin/sh\necho ${release}\n`, { mode: 0o755 });
    }
    writeFileSync(join(folder, "up.sh"), scriptsOf({ nodes: [], image })["up.sh"]!);
    const env = { PATH: `${folder}/bin:${process.env["PATH"]}` };
    return Bun.spawnSync(["sh", join(folder, "up.sh"), "--hold"], { env }).stdout.toString().trim();
  } finally {
    rmSync(folder, { recursive: true });
  }
}

test.skipIf(process.platform === "win32")(
  "after a change to an image, the executable that is left over does not run",
  () => {
    expect(releaseThatRuns("carillon:new", "0.4.0", version)).toBe(version);
    expect(releaseThatRuns("carillon:new", version, "0.4.0")).toBe(version);
    expect(releaseThatRuns(null, "0.4.0", version)).toBe("0.4.0");
  },
);
