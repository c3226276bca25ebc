/** Tries a planted bug with the test that its patch names. */
import process from "node:process";
import type { ByTest, Verdict } from "./bugs.ts";
import type { Loading } from "./compiled_tests.ts";
import { switchVariable } from "./tree.ts";

interface TestRun {
  readonly hasPassed: boolean;
  /** The name of the test that failed. Null also if the file did not load, no name matched, or the process hung. */
  readonly failed: string | null;
  readonly output: string;
  readonly cpuMs: number;
}

export class TestTrials {
  readonly #folder: string;
  readonly #timeoutMs: number;
  readonly #loading: (file: string) => Loading;
  /** Runs without a bug. Many bugs share a test. */
  readonly #baselines = new Map<string, Promise<TestRun>>();

  /** `timeoutMs` ends a process in an endless loop, which the timeout of a test cannot interrupt. */
  constructor(folder: string, timeoutMs = 180_000, loading = fromSource) {
    this.#folder = folder;
    this.#timeoutMs = timeoutMs;
    this.#loading = loading;
  }

  async try(rule: string, test: ByTest): Promise<Verdict> {
    const planted = await this.#run(rule, test);
    if (planted.failed === null) {
      const detail = planted.hasPassed
        ? "the test passes with the bug"
        : `the test gave no result:\n${planted.output}`;
      return { isFound: false, detail, cpuMs: planted.cpuMs };
    }
    const key = `${test.file} ${test.name}`;
    const isFirst = !this.#baselines.has(key);
    if (isFirst) this.#baselines.set(key, this.#run("", test));
    const baseline = await this.#baselines.get(key)!;
    return {
      isFound: baseline.hasPassed,
      detail: baseline.hasPassed
        ? planted.failed
        : `the test also fails without the bug:\n${baseline.output}`,
      cpuMs: planted.cpuMs + (isFirst ? baseline.cpuMs : 0),
    };
  }

  async #run(rule: string, { file, name }: ByTest): Promise<TestRun> {
    // That binary has no switches.
    const { TEST_BINARY: _, ...env } = process.env;
    const pattern = name.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
    const flags = ["--bail", "--no-orphans", "--timeout=60000", `--test-name-pattern=${pattern}`];
    const loading = this.#loading(file);
    const child = Bun.spawn([process.execPath, "test", ...flags, ...loading.args], {
      cwd: this.#folder,
      // One test ends before the last tier of the JIT compiler has repaid its CPU time.
      env: {
        ...env,
        ...loading.env,
        [switchVariable]: rule,
        TEST_EXHAUSTIVE: "1",
        BUN_JSC_useFTLJIT: "0",
        FORCE_COLOR: "0",
      },
      stdio: ["ignore", "ignore", "pipe", ...loading.descriptors],
      timeout: this.#timeoutMs,
      killSignal: "SIGKILL",
    });
    const [output, code] = await Promise.all([new Response(child.stderr).text(), child.exited]);
    return {
      hasPassed: code === 0 && /^ *[1-9]\d* pass$/m.test(output),
      failed: /^\(fail\) (.*?)(?: \[[\d.]+m?s\])?$/m.exec(output)?.[1] ?? null,
      output: `${output.slice(-1_000)}Its process ended with ${child.signalCode ?? code}.`.replace(
        /^/gm,
        "    ",
      ),
      cpuMs: Number(child.resourceUsage()?.cpuTime.total ?? 0) / 1_000,
    };
  }
}

function fromSource(file: string): Loading {
  return { args: [`./${file}`], env: {}, descriptors: [] };
}
