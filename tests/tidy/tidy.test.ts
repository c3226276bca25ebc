/** Applies the tidy rules to the checkout, and tests the rules on small examples. */
import { describe, expect, test } from "bun:test";
import { entryFiles } from "../../tools/entries.ts";
import { readFileSync } from "node:fs";
import { rules } from "./rules.ts";
import { parseSource, readTree, type Tree, type Violation } from "./sources.ts";
import { edgeLayerOf, edgeLayers } from "./structure.ts";
import { neverRun } from "./testing.ts";

const root = Bun.fileURLToPath(new URL("../..", import.meta.url)).replace(/\/$/, "");
const sentences = (violations: readonly Violation[]): string[] =>
  violations.map(({ path, line, sentence }) => `${path}:${line}: ${sentence}`);

const tree = readTree(root);

describe("tidy", () => {
  for (const [fact, rule] of Object.entries(rules)) {
    test(fact, () => expect(sentences(rule(tree))).toEqual([]));
  }

  test("some command runs every file in tests/", () => {
    const files = [
      "package.json",
      ".ci/run",
      "tests/release/command/steps.ts",
      "tools/test.ts",
      "tests/containers/engine/services.sh",
    ];
    expect(neverRun(tree, files.map((path) => readFileSync(`${root}/${path}`, "utf8")).join())).toEqual([]);
    expect(neverRun(tree, "")).toContain("tests/chaos/flips.ts");
  });

  test("npm and Deno know the same tasks", async () => {
    const read = (path: string): Promise<Record<string, Record<string, string>>> =>
      Bun.file(`${root}/${path}`).json();
    const scripts = Object.keys((await read("package.json"))["scripts"]!).filter((name) =>
      !name.includes(":")
    );
    expect(Object.keys((await read("deno.json"))["tasks"]!).sort()).toEqual(scripts.sort());
    expect(scripts).toEqual(expect.arrayContaining(["start", "demo", "test", "check", "build", "bench"]));
  });

  test("all of edge has a layer, and the architecture lists them from the top", () => {
    const present = new Set(tree.sources.flatMap(({ path }) => edgeLayerOf(path) ?? []));
    expect([...present].sort()).toEqual(edgeLayers.toSorted());
    const section = readFileSync(`${root}/ARCHITECTURE.md`, "utf8").split("### The layers of edge")[1]!.split(
      "\n#",
    )[0]!;
    const listed = [...section.matchAll(/^\| (.*?) \|/gm)].flatMap((
      [, cell],
    ) => [...cell!.matchAll(/\[(\w+)/g)]);
    expect(listed.map(([, name]) => name)).toEqual(edgeLayers.toReversed());
  });

  test("there is something to check in every layer", () => {
    const count = (folder: string): number =>
      tree.sources.filter(({ path }) => path.startsWith(folder)).length;
    expect(["core/", "services/", "edge/", "tests/"].map((folder) => [folder, count(folder) >= 2])).toEqual([
      ["core/", true],
      ["services/", true],
      ["edge/", true],
      ["tests/", true],
    ]);
    expect(tree.sources.find(({ path }) => path === "core/effects.ts")?.imports.map(({ target }) => target))
      .toEqual([
        "core/entry.ts",
        "core/errors.ts",
        "core/snapshot_metadata.ts",
        "core/ids.ts",
        "core/message.ts",
        "core/multi_group.ts",
        "core/position.ts",
        "core/topology.ts",
      ]);
  });
});

/** A tree of planted files; each begins with the comment every file needs. */
function plant(files: Readonly<Record<string, string>>): Tree {
  return {
    sources: Object.entries(files).filter(([path]) => path.endsWith(".ts")).map(([path, text]) =>
      parseSource(path, text)
    ),
    pages: Object.entries(files).filter(([path]) => path.endsWith(".md")).map(([path, text]) => ({
      path,
      text,
    })),
    paths: new Set([".", ...Object.keys(files)]),
  };
}

/** Every violation of every rule but the two about the whole product, which planted trees are not. */
function found(files: Readonly<Record<string, string>>): string[] {
  const tree = plant(files);
  return Object.entries(rules).filter(([fact]) => !fact.includes("product") && !fact.includes("error code"))
    .flatMap(([, rule]) => sentences(rule(tree)));
}

describe("tidy finds", () => {
  test.each([
    'error.message.includes("no quorum")',
    "/no quorum/.test((error as Error).message)",
    'error.message === "Cannot tell"',
    'reasonOf(error)?.text.replace("a", "b")',
    'config.pending.some((one) => one.startsWith("group "))',
    'new CarillonError("config", "Cannot start; try: carillon init")',
    "restated(error, `${why}. Nothing was changed`)",
  ])("a sentence as an interface: %s", (code) => {
    const text = `/** A. */\nexport const a = ${code};\n`;
    expect(found({ "services/a.ts": text })).toHaveLength(1);
    expect(found({ "services/legacy/a.ts": text })).toEqual([]);
  });

  test.each(['error.message.includes("is lost")', "/is lost/.test(String(error))", "/--lose/.exec(stdout)"])(
    "an oracle that reads a sentence: %s",
    (code) => {
      const text = `/** A. */\nexport const a = ${code};\n`;
      expect(found({ "tests/world/a.ts": text })).toEqual([expect.stringContaining("Cannot match or cut")]);
    },
  );

  test("a request that a proxy may see", () => {
    expect(
      found({
        "edge/a.ts": '/** A. */\nexport const a = fetch("http://node");\nexport const b = a.fetch(1);\n',
      }),
    ).toEqual([
      "edge/a.ts:2: Cannot call fetch here: ask through edge/requests/http_client.ts, or give it directly()",
    ]);
  });

  test("a mark that a build would keep, or a search would overlook", () => {
    const lines = [
      "/** A. */",
      'MARK: mark?.("move: begun", isNew);',
      'mark?.("move: without a label");',
      "MARK: mark?.(name);",
      'MARK: mark?.("no subject");',
      "MARK: count++;",
      'if (isNew) MARK: mark?.("move: inside a line");',
      'MARK: mark?.("move: begun");',
    ];
    expect(found({ "core/a.ts": `${lines.join("\n")}\n` })).toEqual([
      ...[3, 4, 5, 6, 7].map((line) => expect.stringContaining(`core/a.ts:${line}: Cannot read this mark`)),
      'core/a.ts:8: Cannot name two marks "move: begun": either would hide that the other is never reached',
    ]);
  });

  test("a service of one group that asks where data is", () => {
    const lines = [
      "/** A, whose comment may name peers. */",
      'import { peerCall } from "../call/peers/operations.ts";',
      'import { gatherCount } from "../dispatch/gather/reads.ts";',
      'import { keysMoving } from "../call/peers/redirects.ts";',
      "export const isHere = context.peers.has(group);",
      "export const isLearned = learns(orderer, group);",
      'import { orderAt } from "../call/ordering/order_at.ts";',
      'import { factsCall } from "../call/reads/facts.ts";',
    ];
    const text = `${lines.join("\n")}\n`;
    for (const path of ["services/kv/a.ts", "services/log/a.ts", "services/txn/a.ts"]) {
      expect(found({ [path]: text }).map((sentence) => sentence.split(" here: ")[0])).toEqual([
        `${path}:2: Cannot import services/call/peers/operations.ts`,
        `${path}:3: Cannot import services/dispatch/gather/reads.ts`,
        `${path}:7: Cannot import services/call/ordering/order_at.ts`,
        `${path}:8: Cannot import services/call/reads/facts.ts`,
        `${path}:5: Cannot use peers`,
        `${path}:6: Cannot use learns`,
      ]);
    }
    expect(found({ "services/dispatch/a.ts": text })).toEqual([]);
  });

  test("an import that goes up", () => {
    expect(found({ "core/a.ts": '/** A. */\nimport { b } from "../services/b.ts";\n' })).toEqual([
      'core/a.ts:2: Cannot import "../services/b.ts" in core/: it may only import core/',
    ]);
    expect(found({ "services/a.ts": '/** A. */\nexport * from "../edge/b.ts";\n' })).toEqual([
      'services/a.ts:2: Cannot import "../edge/b.ts" in services/: it may only import services/, core/',
    ]);
    expect(found({ "edge/a.ts": '/** A. */\nconst b = await import("../tests/b.ts");\n' })).toEqual([
      'edge/a.ts:2: Cannot import "../tests/b.ts" in edge/: it may only import edge/, services/, core/, #runtime',
    ]);
  });

  test("an import over several lines, or of a type", () => {
    expect(
      found({
        "core/a.ts":
          '/** A. */\nimport type {\n  B,\n} from "../edge/b.ts";\ntype C = import("../edge/c.ts").C;\n',
      }),
    ).toEqual([
      'core/a.ts:4: Cannot import "../edge/b.ts" in core/: it may only import core/',
      'core/a.ts:5: Cannot import "../edge/c.ts" in core/: it may only import core/',
    ]);
  });

  test("a runtime named outside its folder", () => {
    expect(
      found({
        "edge/a.ts":
          '/** A. */\nimport "node:fs";\nimport "./runtime/bun.ts";\nBun.gc();\nif (typeof Deno) Deno.exit();\n',
      }),
    )
      .toEqual([
        'edge/a.ts:2: Cannot import "node:fs" here: only edge/runtime knows a runtime',
        'edge/a.ts:3: Cannot import a runtime by name: say "#runtime"',
        "edge/a.ts:4: Cannot say Bun here: only edge/runtime knows a runtime",
        "edge/a.ts:5: Cannot say Deno here: only edge/runtime knows a runtime",
        "edge/a.ts:5: Cannot say Deno here: only edge/runtime knows a runtime",
      ]);
  });

  test("a third party out of place, and one without a place", () => {
    expect(
      found({
        "edge/a.ts": '/** A. */\nimport { Hono } from "hono/tiny";\nimport "left-pad";\nimport "bun:test";\n',
      }),
    ).toEqual([
      'edge/a.ts:2: Cannot import "hono/tiny" here: its one place is edge/protocols/http/, examples/',
      'edge/a.ts:3: Cannot import "left-pad": a third party without a place in tests/tidy/rules.ts',
      'edge/a.ts:4: Cannot import "bun:test" here: its one place is tests/',
    ]);
    expect(
      found({
        "edge/protocols/http/a.ts": '/** A. */\nimport { Hono } from "hono";\n',
        "tests/a.ts": '// A.\nimport "bun:test";\nimport "hono";\n',
      }),
    ).toEqual([]);
  });

  test("the world outside in pure code", () => {
    const text =
      "/** A. */\nconst a = Date.now() + performance.now();\nMath.random();\nsetTimeout(() => console.log(process.pid));\nexport const b = fetch;\n";
    expect(found({ "services/a.ts": text })).toEqual([
      "services/a.ts:2: Cannot use Date in services: it is given what it needs",
      "services/a.ts:2: Cannot use performance in services: it is given what it needs",
      "services/a.ts:4: Cannot use setTimeout in services: it is given what it needs",
      "services/a.ts:4: Cannot use console in services: it is given what it needs",
      "services/a.ts:4: Cannot use process in services: it is given what it needs",
      "services/a.ts:5: Cannot use fetch in services: it is given what it needs",
      "services/a.ts:3: Cannot use Math.random in services: a run must be repeatable from its seed",
    ]);
    expect(found({ "edge/runtime/a.ts": text })).toEqual([]);
    const dates = (code: string): number =>
      found({ "services/call/arguments/moment.ts": `/** A. */\n${code};\n` }).length;
    expect(["new Date(1)", "new Date()", "Date.now()"].map(dates)).toEqual([0, 1, 1]);
  });

  test("a global clock, timer or random number in a node", () => {
    const text = [
      "/** A. */",
      'import { bodyOf, runtime } from "#runtime";',
      'import { later, sleep } from "./timer.ts";',
      "setInterval(() => Date.now() + Math.random(), performance.now());",
      "const a = [new Date(), crypto.randomUUID(), AbortSignal.timeout(1)];",
      "const b = [new Date(1), socket.setTimeout(1), crypto.subtle, { runtime, later }];",
    ].join("\n");
    expect(found({ "edge/a.ts": text }).map((line) => /Cannot use (.*) here/.exec(line)?.[1]).join(" ")).toBe(
      "runtime later setInterval Date.now Math.random performance new Date() crypto.randomUUID AbortSignal.timeout",
    );
  });

  test("anything asynchronous in the core", () => {
    expect(found({ "core/a.ts": "/** A. */\nexport async function a(): Promise<void> {\n  await b;\n}\n" }))
      .toEqual([
        "core/a.ts:2: Cannot use async in core: completions are inputs",
        "core/a.ts:2: Cannot use Promise in core: completions are inputs",
        "core/a.ts:3: Cannot use await in core: completions are inputs",
      ]);
    expect(found({ "services/a.ts": "/** A. */\nexport async function a(): Promise<void> {}\n" })).toEqual(
      [],
    );
  });

  test("a file that is too long, begins without a word, or is unfinished", () => {
    expect(found({ "core/a.ts": `const a = 1;\n${"\n".repeat(600)}` })).toEqual([
      "core/a.ts:600: Cannot be 601 lines long (at most 600): it holds a second idea",
      "core/a.ts:1: Cannot begin without a comment: say what the file is for",
    ]);
    expect(found({ "core/a.ts": "/** A. */\n// TODO: b\nthrow new Error('not implemented');\n" })).toEqual([
      'core/a.ts:2: Cannot ship "TODO": finish it or leave it out',
      'core/a.ts:3: Cannot ship "not implemented": finish it or leave it out',
    ]);
    expect(found({ "stray.ts": "/** A. */\n" })).toEqual([
      "stray.ts:1: Cannot place this file: it is in no folder of the layout",
    ]);
  });

  test("an import cycle at run time, but none through types or import()", () => {
    const cycle = (back: string): string[] =>
      found({ "edge/a.ts": '/** A. */\nimport { b } from "./b.ts";\n', "edge/b.ts": `/** B. */\n${back}\n` });
    for (const back of ['import { type A } from "./a.ts";', 'export * from "./a.ts";', 'import "./a.ts";']) {
      expect(cycle(back)).toEqual([
        "edge/b.ts:2: Cannot import in a cycle: edge/a.ts > edge/b.ts > edge/a.ts",
      ]);
    }
    expect(cycle('import type {\n  A,\n} from "./a.ts";\nawait import("./a.ts");')).toEqual([]);
  });

  test("a layer of edge that imports a higher one", () => {
    expect(found({
      "edge/storage/a.ts": '/** A. */\nimport "../codec/c.ts";\nimport type { B } from "../backups/b.ts";\n',
    })).toEqual(["edge/storage/a.ts:3: Cannot import edge/backups: it is above edge/storage"]);
  });

  test("two folders that import each other, unless one contains the other", () => {
    expect(found({
      "edge/x/a.ts": '/** A. */\nimport "../y/b.ts";\nimport "../y/c.ts";\nimport "../d.ts";\n',
      "edge/y/b.ts": '/** B. */\nimport type { E } from "../x/e.ts";\n',
      "edge/d.ts": '/** D. */\nimport "./x/e.ts";\n',
    })).toEqual(["edge/y/b.ts:2: Cannot import edge/x/ in edge/y/: edge/x/a.ts imports the other way"]);
  });

  test("a sleep in a test, but no timeout or virtual sleep", () => {
    const lines = (code: string): string[] =>
      found({ "tests/a.ts": `/** A. */\n${code}` }).map((sentence) => sentence.split(": Cannot sleep")[0]!);
    expect(lines('Bun.sleep(1);\nnew Promise((r) => setTimeout(r, 1));\nimport "node:timers/promises";\n'))
      .toEqual(["tests/a.ts:2", "tests/a.ts:3", "tests/a.ts:4"]);
    expect(lines("const timer = setTimeout(fail, 1);\nloop.sleep(1);\nsocket.setTimeout(1);\n")).toEqual([]);
  });

  test("a test in the wrong suite, a silent skip, and ports that another worker may take", () => {
    expect(found({
      "tests/a.test.ts": '/** A. */\nneeds("curl", true);\ntest.if(process.platform === "linux");\n',
      "tests/b.long.test.ts": '/** B. */\nneeds("curl", true);\ntest.skipIf(curl === null);\n',
      "tests/c.serial.test.ts": '/** C. */\nimport { freePorts } from "../edge/a.ts";\n',
    })).toEqual([
      "tests/a.test.ts:2: Cannot use needs in npm test: move the test to a .long.test.ts file",
      "tests/b.long.test.ts:3: Cannot skip a test except by platform: use needs(), which fails in CI",
      "tests/c.serial.test.ts:1: Cannot tell the suite: put it in tests/, and end its name as tools/suites.ts says",
      "tests/c.serial.test.ts:2: Cannot use the product's freePorts: use tests/harness/ports.ts",
    ]);
  });

  test("a file that nothing imports", () => {
    const tree = plant({
      "mod.ts": '/** A. */\nexport * from "./edge/a.ts";\n',
      "edge/a.ts": '/** A. */\nimport "#runtime";\n',
      "edge/runtime/node.ts": '/** A. */\nimport "./disk.ts";\n',
      "edge/runtime/disk.ts": "/** A. */\n",
      "core/lonely.ts": "/** A. */\n",
    });
    expect(sentences(rules["every file is part of the product"]!(tree))).toEqual([
      `core/lonely.ts:1: Cannot keep this file: nothing reachable from ${
        entryFiles.join(", ")
      }, edge/main.ts, edge/console/main.tsx, build.ts imports it`,
    ]);
  });

  test("an error code without a status", () => {
    const tree = plant({
      "core/errors.ts":
        '/** A. */\nexport const errorCodes = [\n  "closed",\n  "not-found",\n  "past-tail",\n];\n',
      "edge/formats/problems.ts":
        '/** A. */\nconst table = {\n  closed: [503],\n  "not-found": [404], // past-tail\n};\n',
    });
    expect(sentences(rules["every error code has a status"]!(tree))).toEqual([
      'edge/formats/problems.ts:5: Cannot turn error code "past-tail" of core/errors.ts into a status: it has no row',
    ]);
  });

  test("a link or a heading that is not there", () => {
    const text =
      "# A page\n[b](docs/b.md) [c](./c.md) [top](#a-page)\n\n[gone](#nowhere) [web](https://x.example/y)\n```\n[d](d.md)\n```\n`[e](e.md)`\n";
    expect(found({ "README.md": text, "docs/b.md": "[back](../README.md#a-page) [no](../README.md#b)\n" }))
      .toEqual([
        'README.md:2: Cannot follow the link to "./c.md": there is no c.md',
        'README.md:4: Cannot follow the link to "#nowhere": README.md has no such heading',
        'docs/b.md:1: Cannot follow the link to "../README.md#b": README.md has no such heading',
      ]);
  });
});

describe("tidy ignores", () => {
  test("words in comments, strings, templates and regular expressions", () => {
    const text = [
      "/** Date, fetch and await Promise. */",
      'const a = "import x from \\"../edge/a.ts\\"; Date"; // Date',
      "const b = `Date ${`fetch ${a} process`} console`;",
      "const c = /Date[/]fetch/.test(a) ? 4 / 2 : 1; /* Deno. */",
      "const d = { fetch: 1, process: 2 }.fetch + this.#fetch + e.process;",
      "",
    ].join("\n");
    expect(found({ "core/a.ts": text })).toEqual([]);
  });

  test("code inside a template", () => {
    expect(found({ "core/a.ts": "/** A. */\nconst a = `${{ b: `}` }.b} ${Date.now()}`;\n" })).toEqual([
      "core/a.ts:2: Cannot use Date in core: it is given what it needs",
    ]);
  });

  test("blanking keeps every character in its place", () => {
    for (const { path, text, code } of tree.sources) {
      expect([path, code.length, code.split("\n").length]).toEqual([
        path,
        text.length,
        text.split("\n").length,
      ]);
    }
  });
});
