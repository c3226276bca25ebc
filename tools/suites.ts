/** The suites of tests. The name of a file decides which one it is in. */

export interface Suite {
  /** Of its files' names, after the first dot. */
  readonly ending: string;
  /** Its files are only those with this text. They are in another suite too. */
  readonly containing?: string;
  /** One for tests that need an idle machine. More than there are cores for tests that mostly wait. */
  readonly workers: number;
  /** Files share a process and its modules, or are compiled ahead of time, which spares each the JIT compilation. */
  readonly loading?: "shared" | "compiled";
  /** Tests that name no program start the binary instead of the source. */
  readonly usesBinary?: boolean;
  /** It leaves out the tests that are marked with tests/harness/slow.ts. */
  readonly omitsSlow?: boolean;
  /** For each test without a limit of its own. Default: a minute. */
  readonly timeoutMs?: number;
}

/** The time limit only ends a hang: a test that takes a minute on its own takes several on a slow, shared core. */
const parallel = { workers: 3, loading: "compiled", usesBinary: true, timeoutMs: 900_000 } as const;

export const suites: Readonly<Record<string, Suite>> = {
  "short": { ending: "test.ts", workers: 2, loading: "shared", omitsSlow: true },
  // Whole files, because a test may build on those before it.
  "slow": {
    ending: "test.ts",
    containing: '/slow.ts";\n',
    workers: 2,
    loading: "shared",
    timeoutMs: 300_000,
  },
  "binary": { ending: "test.ts", containing: "\nonVirtualTimeUnlessBinary(", workers: 2, usesBinary: true },
  "long": { ending: "long.test.ts", ...parallel },
  "serial.long": { ending: "serial.long.test.ts", workers: 1 },
  "release": { ending: "release.test.ts", ...parallel },
  "serial.release": { ending: "serial.release.test.ts", workers: 1 },
};

export function isIn({ ending, containing = "" }: Suite, path: string, text: string): boolean {
  return path.startsWith("tests/") && path.slice(path.indexOf(".") + 1) === ending &&
    text.includes(containing);
}
