/** A temporary copy of the checkout, with probes in its guards. The checkout can be edited while the copy is in use. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, relative } from "node:path";
import { filesIn, write } from "../planted/tree.ts";
import { guardsIn, idOf, type Mutant, withProbes } from "./guard.ts";
import { mutantVariable } from "./probe.ts";

export class Copy {
  readonly folder: string;
  /** For the files of its tests, which a mutation may keep from cleaning up. */
  readonly temporary: string = mkdtempSync(join(tmpdir(), "carillon-guards-"));
  readonly paths: readonly string[];
  /** The files with probes. */
  readonly probed: readonly string[];
  /** A hash of the code that tests import. */
  readonly stamp: bigint = 0n;
  /** Of the processes that have run in it. */
  cpuMs = 0;

  constructor(checkout: string, probed: readonly string[]) {
    // `bun test` does not look for tests in a hidden folder.
    const parent = join(checkout, "dist/.guards");
    mkdirSync(parent, { recursive: true });
    this.folder = mkdtempSync(join(parent, "copy-"));
    this.paths = filesIn(checkout, "").sort();
    this.probed = probed;
    for (const path of this.paths) {
      const content = readFileSync(join(checkout, path));
      if (/(?<!\.test|guards\/redundant)\.ts$/.test(path)) this.stamp = Bun.hash.wyhash(content, this.stamp);
      write(join(this.folder, path), probed.includes(path) ? probing(path, content.toString()) : content);
    }
    for (const name of ["node_modules", "docs"]) symlinkSync(join(checkout, name), join(this.folder, name));
  }

  read(path: string): string {
    return readFileSync(join(this.folder, path), "utf8");
  }

  [Symbol.dispose](): void {
    for (const folder of [this.folder, this.temporary]) rmSync(folder, { recursive: true, force: true });
  }
}

export function environmentOf(mutant: Mutant | null): Record<string, string> {
  return {
    [mutantVariable]: mutant === null ? "" : `${mutant.mutation} ${idOf(mutant.guard)}`,
    // These runs end before the last tier of the JIT compiler has repaid its CPU time.
    BUN_JSC_useFTLJIT: "0",
  };
}

/** The CPU time after which a run counts as endless. */
export function limitMsOf(expectedMs: number): number {
  return 8_000 + 4 * expectedMs;
}

/** Has the kernel kill the command at that limit. */
export function limited(command: readonly string[], expectedMs: number): string[] {
  const seconds = Math.ceil(limitMsOf(expectedMs) / 1_000);
  return ["sh", "-c", `ulimit -c 0; ulimit -t ${seconds}; exec "$@"`, "sh", ...command];
}

function probing(path: string, source: string): string {
  return withProbes(source, guardsIn(path, source), relative(dirname(path), "tests/guards/probe.ts"));
}
