/** Rules that keep the tests reliable, and `npm test` runnable with nothing but Node and npm. */
import { basename, dirname } from "node:path";
import { isIn, suites as knownSuites } from "../../tools/suites.ts";
import { eachSource, lineAt, type Tree, type Violation } from "./sources.ts";

const isTest = (path: string): boolean => path.startsWith("tests/") && !path.startsWith("tests/tidy/");

/** A timer whose handle is kept can be cancelled, so it is a timeout or part of a clock. Any other timer is a sleep. */
const sleep = /\bBun\s*\.\s*sleep(?:Sync)?\b|(?<![\w$.]|typeof\s+|=\s*)setTimeout\s*\(/g;

/** A fixed sleep is either too short for a busy machine or too long for an idle one. */
export function sleeps({ sources }: Tree): Violation[] {
  return eachSource(sources, (source, complain) => {
    if (!isTest(source.path) || source.path === "tests/harness/until.ts") return;
    const lines = [
      ...Array.from(source.code.matchAll(sleep), ({ index }) => lineAt(source.text, index)),
      ...source.imports.filter(({ specifier }) => specifier === "node:timers/promises").map(({ line }) =>
        line
      ),
    ];
    for (const line of lines) {
      complain(
        line,
        "Cannot sleep here: wait with until(), or give elapse() a reason (tests/harness/until.ts)",
      );
    }
  });
}

const skipsWithoutPrerequisite = ["needs", "needsRelease", "inChromium", "withMounts"];
const mayNeedPrerequisite = ["Bun.which", "builtCommand", "OlderRelease.of"];

/** The name of a test file decides which command runs it. */
export function suites({ sources }: Tree): Violation[] {
  const calls = [...skipsWithoutPrerequisite, ...mayNeedPrerequisite].join("|");
  return eachSource(sources, ({ path, text, code }, complain) => {
    if (
      /[._](test|spec)\.tsx?$/.test(path) && !Object.values(knownSuites).some((one) => isIn(one, path, text))
    ) {
      complain(1, "Cannot tell the suite: put it in tests/, and end its name as tools/suites.ts says");
    }
    if (!isTest(path)) return;
    if (/\/\w+\.test\.ts$/.test(path)) {
      for (const { index, 1: name } of code.matchAll(new RegExp(`(?<![\\w$.])(${calls})\\(`, "g"))) {
        complain(
          lineAt(text, index),
          `Cannot use ${name} in npm test: move the test to a .long.test.ts file`,
        );
      }
    }
    for (
      const { index, 1: condition } of code.matchAll(
        /\b(?:test|describe)\.(?:skipIf|if|skip|todo|todoIf|only|failing)\((.*)/g,
      )
    ) {
      if (/\bplatform\b/.test(condition!) || path === "tests/harness/prerequisite.ts") continue;
      complain(lineAt(text, index), "Cannot skip a test except by platform: use needs(), which fails in CI");
    }
  });
}

/** The product's `freePorts` knows nothing of the other test processes. */
export function ports({ sources }: Tree): Violation[] {
  return eachSource(sources, ({ path, text }, complain) => {
    if (!isTest(path) || /\.serial\.(long|release)\./.test(path)) return;
    for (const { index } of text.matchAll(/\bfreePorts\b[^;(]*from "[./]+\/edge\//g)) {
      complain(lineAt(text, index), "Cannot use the product's freePorts: use tests/harness/ports.ts");
    }
  });
}

/**
 * The files in tests/ that nothing runs: no suite has them, no file imports them, and neither the `commands` nor a file
 * beside them names them as a program.
 */
export function neverRun({ sources }: Tree, commands: string): string[] {
  const imported = new Set(sources.flatMap(({ imports }) => imports.map(({ target }) => target)));
  const isStarted = (path: string): boolean =>
    commands.includes(path) ||
    sources.some((other) =>
      other.path !== path && dirname(other.path) === dirname(path) &&
      other.text.split("\n").some((line) =>
        !/^\s*(\/?\*|\/\/|import )/.test(line) && line.includes(basename(path))
      )
    );
  return sources.map(({ path }) => path)
    .filter((path) =>
      path.startsWith("tests/") && !path.endsWith(".test.ts") && !imported.has(path) && !isStarted(path)
    );
}
