/**
 * Programs written for an earlier release keep working: its own tests of the library, with the source of today. Tests that
 * look at more than the library offers are left out.
 */
import { expect } from "bun:test";
import { mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { needsRelease } from "../harness/older_release.ts";

const commit = "d04397d";
const root = join(import.meta.dir, "../..");
const files = ["edge/client", "edge/client_again", "edge/open", "chaos/once", "chaos/watch"].map((name) =>
  `tests/${name}.test.ts`
);

/** Expected failures, and why each breaks no program. */
const different: Readonly<Record<string, string>> = {
  "a connection that breaks after a write was sent leaves it unknown, and nobody else is asked":
    "a client probes a node before its first write, so the connection breaks before anything is sent",
  "a node that says nothing is not asked first again": "the same",
  "without a key nobody asks again": "the same",
  "a write that certainly did not happen goes to the next node": "the same: there is one request more",
  "the next node is asked first, and the deadline ends it":
    "after a broken connection, a client probes whether the port expects TLS: one request more",
  "a stream goes on behind the last event when its connection breaks, at the same node":
    "the records are the same, but the reconnect has one more parameter, which detects reused offsets",
  "a server that is no node is told apart from one": "the message differs, but not the error code",
  "what cannot be is refused with a sentence": "the same",
  "a node that cannot get ready in time says what it waits for": "the same",
  "a node with peers needs its key and everybody's, and another one's do not do": "the same",
};

needsRelease(commit)(`the library tests of ${commit} pass, except for the known differences`, () => {
  const folder = mkdtempSync(join(tmpdir(), "carillon-older-tests-"));
  try {
    const archive = Bun.spawnSync(["git", "archive", commit, "tests", "package.json"], { cwd: root });
    expect(archive.exitCode, archive.stderr.toString()).toBe(0);
    expect(Bun.spawnSync(["tar", "-x", "-C", folder], { stdin: archive.stdout }).exitCode).toBe(0);
    for (const name of ["core", "services", "edge", "mod.ts", "node_modules"]) {
      symlinkSync(join(root, name), join(folder, name));
    }
    const { stderr } = Bun.spawnSync([process.execPath, "test", "--timeout", "60000", ...files], {
      cwd: folder,
    });
    const output = stderr.toString();
    const names = (result: string): string[] =>
      [...output.matchAll(new RegExp(`^\\(${result}\\) (.*?)(?: \\[[\\d.]+ms\\])?$`, "gm"))].map(([, name]) =>
        name!
      );
    // A file that cannot be loaded, because a module has moved, reports no failed test.
    expect(output).not.toContain("Unhandled error between tests");
    // Nor does a runner that crashes halfway.
    expect(output).toContain(` tests across ${files.length} files.`);
    expect(names("pass").length, output).toBeGreaterThan(25);
    expect([...new Set(names("fail"))].filter((name) => !(name in different)), output).toEqual([]);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}, 360_000);
