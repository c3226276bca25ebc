/** Writes a stored data directory, whose files are deflated and lack their trailing zeros. */
import { expect } from "bun:test";
import { truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { inflateRawSync } from "node:zlib";
import { runProgram } from "../harness/program.ts";

export async function unpack(
  files: Record<string, { bytes: number; deflated: string }>,
  directory: string,
): Promise<void> {
  for (const [name, { bytes, deflated }] of Object.entries(files)) {
    writeFileSync(join(directory, name), inflateRawSync(Buffer.from(deflated, "base64")), { mode: 0o600 });
    truncateSync(join(directory, name), bytes);
  }
  // It was moved here after its node had stopped.
  expect(await runProgram(["journal", "adopt", directory, "--moved"])).toMatchObject({ code: 0 });
}

/** Judges the notices at the end of its scope. A node that cannot read a checkpoint may replay its whole journal instead, which would hide that. */
export function expectNoDamage(): { readonly onNotice: (notice: string) => void } & Disposable {
  const notices: string[] = [];
  return {
    onNotice: (notice) => void notices.push(notice),
    [Symbol.dispose]: () =>
      expect(notices.filter((notice) => /damaged|Cannot \w+ checkpoint/.test(notice))).toEqual([]),
  };
}
