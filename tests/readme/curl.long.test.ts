/** The commands of the README, typed with the real curl. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { needs } from "../harness/prerequisite.ts";
import { expectReadmeOutput } from "./demo.ts";

needs("curl", Bun.which("curl") !== null)(
  "the README shows what three regions respond, typed with curl",
  async () => {
    const folder = mkdtempSync(join(tmpdir(), "carillon-readme-"));
    try {
      // No progress meter, as on a terminal.
      writeFileSync(join(folder, ".curlrc"), "no-progress-meter\n");
      await expectReadmeOutput(folder, { CURL_HOME: folder });
    } finally {
      rmSync(folder, { recursive: true, force: true });
    }
  },
  120_000,
);
