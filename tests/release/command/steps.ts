/** The steps of the release command, in their order. Split one that takes more than 15 minutes on two slow cores. */
import { execFileSync } from "node:child_process";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { isIn, suites } from "../../../tools/suites.ts";
import type { Checkout } from "./inputs.ts";
import type { Step } from "./run.ts";

export const build: Step = { name: "build", command: ["npm", "run", "build"], entries: ["build.ts"] };

/** What most often fails after a change comes first, because its fix can make the other steps stale. */
export function stepsOf(checkout: Checkout): Step[] {
  return [
    ...search(checkout),
    ...tests(checkout),
    ...planted(checkout),
    ...links(),
    ...chaos(),
    { name: "findings", command: ["npm", "run", "findings"], entries: ["tests/search/open.ts"] },
  ];
}

/** The runtimes, the packages that are really installed, and the variables that Bun loads from files which git may ignore. */
export function environmentOf(root: string): () => string {
  const node = execFileSync("node", ["--version"], { encoding: "utf8" });
  const files = ["node_modules/.package-lock.json", ".env", ".env.local", ".env.test", ".env.development"]
    .map((name) => join(root, name));
  return () =>
    [
      process.platform,
      process.arch,
      Bun.revision,
      node,
      ...files.map((file) => existsSync(file) && readFileSync(file)),
    ].join();
}

const searchParts = 8;

function search({ root }: Checkout): Step[] {
  const command = ["npm", "run", "search", "--", "--release"];
  const parts = Array.from({ length: searchParts }, (_, index): Step => ({
    name: `search-${index + 1}`,
    command: [...command, "--part", `${index + 1}/${searchParts}`],
    // They only collect seeds. The verdict judges all of them again, and runs those that are missing.
    entries: ["tests/search/worker.ts", "tests/search/quotas.ts"],
    isSuite: true,
  }));
  // `npm run search` may record a failure after the verdict has passed.
  const state = (): string => failedSeeds(join(root, ".checks/search"));
  return [...parts, {
    name: "search-verdict",
    command,
    entries: ["tests/search/all.ts"],
    // Scenarios count for the marks that they reach.
    also: /(?<!\.release)\.test\.ts$/,
    isSuite: true,
    state,
  }];
}

function failedSeeds(folder: string): string {
  return (existsSync(folder) ? readdirSync(folder).filter((name) => name.endsWith(".jsonl")).sort() : [])
    .flatMap((name) => readFileSync(join(folder, name), "utf8").split("\n"))
    .filter((line) => line !== "" && !line.includes('"failure":null')).join();
}

/** For each suite, its steps. A file belongs to the first whose pattern it matches. */
type Division = Readonly<Record<string, Readonly<Record<string, RegExp>>>>;

const releaseTests: Division = {
  "release": {
    "tests-package": /^tests\/(package|release)\//,
    "tests-upgrade": /^tests\/upgrade\//,
    "tests-rollout": /^tests\/edge\/cli\/rollout\//,
    "tests-cli": /^tests\/edge\/cli\//,
    "tests-edge": /^tests\/edge\//,
    "tests-bench": /^tests\/bench\//,
    "tests-other": /^/,
  },
  "serial.release": {
    "tests-life": /^tests\/operations\//,
    "tests-containers-docker": /^tests\/containers\/docker/,
    "tests-containers-compose": /^tests\/containers\/compose/,
    "tests-containers-kubernetes": /^tests\/containers\/kubernetes/,
    "tests-containers-stories": /^tests\/containers\/stories/,
    "tests-containers-other": /^tests\/containers\//,
    "tests-bench-serial": /^tests\/bench\//,
    "tests-serial": /^/,
  },
};

/** All seeds, sizes and variants of the files that CI only samples (tests/harness/exhaustive.ts). */
const sampledTests: Division = {
  "short": { "exhaustive-short": /^/ },
  "long": {
    "exhaustive-upgrade": /upgrade/,
    "exhaustive-node": /^tests\/edge\/(node|storage)\//,
    "exhaustive-long": /^/,
  },
  "serial.long": { "exhaustive-serial": /^/ },
};

function tests(checkout: Checkout): Step[] {
  const all = checkout.paths.filter((path) => path.endsWith(".test.ts"));
  const sampled = all.filter((path) => /\/exhaustive\.ts";$/m.test(checkout.read(path)));
  return [
    ...divide(all, releaseTests).map((step) =>
      step.name === "tests-package" ? cloning(checkout, step) : step
    ),
    ...divide(sampled, sampledTests).map((step) => ({
      ...step,
      command: ["env", "TEST_EXHAUSTIVE=1", ...step.command, "--timeout=120000"],
    })),
  ];
}

function divide(paths: readonly string[], division: Division): Step[] {
  return Object.entries(division).flatMap(([suite, patterns]) => {
    const names = Object.keys(patterns);
    const byStep = Map.groupBy(
      paths.filter((path) => isIn(suites[suite]!, path, "")),
      (path) => names.find((name) => patterns[name]!.test(path)),
    );
    return names.filter((name) => byStep.has(name)).map((name) => ({
      name,
      command: ["bun", "tools/test.ts", suite, ...byStep.get(name)!],
      entries: [...byStep.get(name)!, "tests/harness/seed_properties.ts"],
      isSuite: true,
      needsBuild: true,
    }));
  });
}

/** The step packs a clone of the checkout, so it also depends on what is committed. */
function cloning(checkout: Checkout, step: Step): Step {
  const state = (inputs: readonly string[]): string => {
    const others = new Set(checkout.paths).difference(new Set(inputs));
    return checkout.git("ls-tree", "-r", "HEAD").filter((line) => !others.has(line.split("\t")[1]!)).join();
  };
  return { ...step, state };
}

function planted(checkout: Checkout): Step[] {
  const patch = /^tests\/planted\/.*\.patch$/;
  // Not parsed by bugs.ts: a damaged patch should fail these steps, and not the command.
  const detecting = checkout.paths.filter((path) => patch.test(path))
    .flatMap((path) => /^found by: test (\S+)/m.exec(checkout.read(path))?.[1] ?? []);
  return ["test", "world", "sim", "regions", "leases", "bank"].map((kind) => ({
    name: `planted-${kind}`,
    command: ["npm", "run", "planted", "--", "--workers", "2", "--only", kind],
    entries: ["tests/planted/search.ts", ...kind === "test" ? detecting : []],
    also: patch,
    isSuite: true,
  }));
}

/** Like the chaos scripts, these are what docs/reference/guarantees.md cites for its guarantees. */
function links(): Step[] {
  const targets = ["endpoint", "handshakes", "connection", "packets", "frames"];
  return Object.entries({
    ...Object.fromEntries(targets.map((target) => [`fuzz-${target}`, ["fuzz", "--target", target]])),
    "links-cases": [],
    "links-flood": ["flood"],
  }).map(([name, args]) => ({
    name,
    command: ["npm", "run", "wire", "--", ...args],
    entries: ["tests/wire/cli.ts"],
    isStandalone: true,
    isSingleCore: true,
  }));
}

function chaos(): Step[] {
  return Object.entries({
    faults: ["tests/chaos/long.ts"],
    syncs: ["tests/chaos/long.ts", "--only", "sync error", "--minutes", "1"],
    transfers: ["tests/chaos/transfers.ts"],
    locks: ["tests/chaos/locks.ts"],
    clocks: ["tests/chaos/clocks.ts"],
    flips: ["tests/chaos/flips.ts", "--flips", "100"],
    rot: ["tests/chaos/rot.ts", "--rounds", "10"],
    rolling: ["tests/chaos/rolling.ts", "--restarts", "30"],
    changes: ["tests/chaos/changes.ts", "--changes", "50"],
  }).map(([name, args]) => ({
    name: `chaos-${name}`,
    command: ["bun", ...args],
    entries: [args[0]!],
    needsBuild: true,
  }));
}
