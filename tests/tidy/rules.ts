/** The invariants of ARCHITECTURE.md about the source, as functions from the tree to violations. */
import { entryFiles } from "../../tools/entries.ts";
import { marks } from "./marks.ts";
import { sentenceReaders, wholeMessages } from "./sentences.ts";
import { eachSource, lineAt, resolve, type Source, type Tree, type Violation } from "./sources.ts";
import { edgeOrder, importCycles, localServices, mutualFolders } from "./structure.ts";
import { ports, sleeps, suites } from "./testing.ts";

/** All that a library on top of Carillon may import. It then works alike embedded and in a browser. */
const publicInterface = [
  "services/api",
  "services/call/idempotency/resends.ts",
  "services/call/retry.ts",
  "core/errors.ts",
  "core/reasons.ts",
  "core/mark.ts",
  "edge/util/check_options.ts",
  "edge/util/storable.ts",
  "edge/util/timer.ts",
  "edge/util/warnings.ts",
];

/**
 * What may be imported by files under a path; the first row that fits a file is its row.
 * Ends in "/" for a folder.
 */
const layers: readonly (readonly [from: string, to: readonly string[]])[] = [
  ["mod.ts", ["core/", "services/", "edge/", "client.ts", "server.ts"]],
  ["client.ts", ["core/", "services/", "edge/"]],
  ["browser.ts", ["core/", "services/", "edge/", "client.ts"]],
  ["server.ts", ["core/", "services/", "edge/"]],
  ["mirror.ts", ["edge/mirror/", "edge/requests/platform.ts", ...publicInterface]],
  ["sqlite.ts", [
    "edge/sqlite/",
    "edge/mirror/api.ts",
    "edge/state_machine/api.ts",
    "edge/requests/platform.ts",
  ]],
  ["build.ts", ["edge/", "tools/"]],
  ["state-machine.ts", ["edge/state_machine/", "edge/requests/platform.ts"]],
  ["tools/entries.ts", ["deno.json"]],
  ["tools/", ["tools/", "edge/", "tests/harness/", "tests/proxy/", "tests/console/", "#runtime"]],
  ["core/", ["core/"]],
  ["services/memory/", ["services/memory/", "core/"]],
  // What is stored and replicated must not depend on its callers, or on the node that runs it.
  ["services/machines/", [
    "services/machines/",
    "services/memory/",
    "services/limits.ts",
    "services/api",
    "core/",
  ]],
  ["services/", ["services/", "core/"]],
  ["edge/runtime/", ["edge/runtime/", "edge/runtime.ts", "edge/util/text.ts", "edge/util/timer.ts", "core/"]],
  // It runs in a browser, and knows of a node what every client may know.
  ["edge/console/", [
    "edge/console/",
    "edge/client",
    "edge/access/needs.ts",
    "edge/access/rights.ts",
    "edge/admin/cluster_usage.ts",
    "edge/cluster/document/range_lists.ts",
    "edge/admin/results.ts",
    "edge/util/units.ts",
    "edge/cluster/document/config_view.ts",
    "edge/cluster/document/prefixes.ts",
    "edge/cluster/regions/owner.ts",
    "edge/cluster/regions/text.ts",
    "edge/cluster/regions/balance/report.ts",
    "edge/security/credentials/record.ts",
    "edge/health/backup_age.ts",
    "edge/health/blocked_text.ts",
    "edge/health/usage_text.ts",
    "edge/health/event.ts",
    "edge/util/places.ts",
    "edge/util/text.ts",
    "edge/util/timer.ts",
    "services/",
    "core/",
  ]],
  ["edge/state_machine/", [
    "edge/state_machine/",
    ...publicInterface,
    "edge/formats/erased_partition.ts",
    "edge/util/errors.ts",
    "services/call/activities.ts",
    "services/call/arguments/duration.ts",
    "services/call/idempotency/idempotency.ts",
    "services/machines/log/time.ts",
    "services/memory/hash.ts",
    "core/position.ts",
  ]],
  ["edge/mirror/", ["edge/mirror/", ...publicInterface]],
  ["edge/sqlite/", ["edge/sqlite/", "edge/mirror/", "edge/state_machine/", ...publicInterface]],
  ["edge/", ["edge/", "services/", "core/", "#runtime"]],
  ["tests/", [
    "tests/",
    "examples/",
    "tools/",
    "bench/",
    "edge/",
    "services/",
    "core/",
    ...entryFiles,
    "#runtime",
  ]],
  ["bench/", [
    "bench/",
    "tests/harness/",
    "tools/",
    "edge/",
    "services/",
    "core/",
    ...entryFiles,
    "#runtime",
  ]],
  ["compat/", ["compat/"]],
  // People copy it, so it imports the package by name.
  ["examples/", ["examples/"]],
];

/** Each third party in one place, so that replacing it affects one folder. */
const homes: readonly (readonly [name: string, homes: readonly string[]])[] = [
  ["hono", ["edge/protocols/http/", "examples/"]],
  ["@hono/bun", ["examples/"]],
  ["@carillon/carillon", ["examples/"]],
  ["cbor-x", ["edge/codec/"]],
  ["croner", ["services/queue/schedule/cron.ts"]],
  ["undici", ["edge/requests/"]],
  ["@std/cli", ["edge/cli/"]],
  ["smol-toml", ["edge/config"]],
  ["@exodus/bytes", ["edge/util/text.ts"]],
  ["damerau-levenshtein", ["edge/util/suggest.ts"]],
  ["jose", ["edge/access/jwt/", "edge/security/credentials/key_files.ts"]],
  ["aws4fetch", ["edge/backups/destinations/s3_client.ts"]],
  ["age-encryption", ["edge/backups/stored/encryption.ts"]],
  ["@babel/parser", ["tools/package.ts", "tools/declarations.ts"]],
  ["valibot", ["edge/util/schema.ts"]],
  ["@valibot/to-json-schema", ["edge/util/schema.ts"]],
  ["preact", ["edge/console/"]],
  ["uplot", ["edge/console/"]],
  ["d3-geo", ["edge/console/"]],
  ["topojson-client", ["edge/console/"]],
  ["world-atlas", ["edge/console/"]],
  ["bun:test", ["tests/"]],
  ["fast-check", ["tests/"]],
];

/** Files outside edge/runtime that name a runtime, and why they have to. */
export const runtimeAllowed: ReadonlyMap<string, string> = new Map([
  ["build.ts", "calls Bun's bundler: it makes the binary and is not in it"],
]);

/** Globals with side effects. Pure code is given the time, and leaves I/O to the edge. */
const impure = [
  "Date",
  "performance",
  "crypto",
  "setTimeout",
  "setInterval",
  "setImmediate",
  "clearTimeout",
  "clearInterval",
  "queueMicrotask",
  "console",
  "process",
  "fetch",
  "globalThis",
];

/** These may parse and print a caller's time with `Date`, but not read the clock. */
const convertDates = [
  "services/api/common.ts",
  "services/api/queue.ts",
  "services/call/arguments/moment.ts",
  "services/queue/schedule/cron.ts",
  "services/queue/times.ts",
];

/** Services may let a caller wait, the core may not: the order of everything is the order of `step` calls. */
const asynchronous = ["async", "await", "Promise"];

const fileLinesMax = 600;
/** A list of cases may be longer. */
const testLinesMax = 700;

/** The tidy rules quote what they forbid. */
const quotesTheForbidden = (path: string): boolean => path.startsWith("tests/tidy");

export function imports({ sources }: Tree): Violation[] {
  return eachSource(sources, (source, complain) => {
    const row = layers.find(([from]) => source.path.startsWith(from));
    if (row === undefined) {
      complain(1, `Cannot place this file: it is in no folder of the layout`);
      return;
    }
    const anything = source.path.startsWith("tests/") || source.path.startsWith("bench/");
    for (const { specifier, line, target } of source.imports) {
      if (isOurs(specifier)) {
        if (!row[1].some((to) => target.startsWith(to))) {
          complain(
            line,
            `Cannot import "${specifier}" in ${row[0]}: it may only import ${row[1].join(", ")}`,
          );
        }
        if (
          /^edge\/runtime\/(bun|deno|node)/.test(target) && !source.path.startsWith("edge/runtime/") &&
          !anything
        ) {
          complain(line, `Cannot import a runtime by name: say "#runtime"`);
        }
        if (specifier.startsWith(".") && !/\.[a-z]+$/.test(specifier)) {
          complain(line, `Cannot import "${specifier}": write the extension`);
        }
        continue;
      }
      const home = homes.find(([name]) => specifier === name || specifier.startsWith(`${name}/`));
      if (home !== undefined) {
        const testing = anything && home[0] !== "bun:test";
        if (!testing && !home[1].some((folder) => source.path.startsWith(folder))) {
          complain(line, `Cannot import "${specifier}" here: its one place is ${home[1].join(", ")}`);
        }
      } else if (/^(node|bun):|^bun$/.test(specifier)) {
        if (!mayNameRuntime(source.path)) {
          complain(line, `Cannot import "${specifier}" here: only edge/runtime knows a runtime`);
        }
      } else if (!anything) {
        complain(line, `Cannot import "${specifier}": a third party without a place in tests/tidy/rules.ts`);
      }
    }
  });
}

/** `Bun.` and `Deno.` anywhere but in edge/runtime. */
export function runtimeNames({ sources }: Tree): Violation[] {
  return eachSource(sources, (source, complain) => {
    if (mayNameRuntime(source.path)) return;
    for (const [line, word] of words(source, ["Bun", "Deno"])) {
      complain(line, `Cannot say ${word} here: only edge/runtime knows a runtime`);
    }
  });
}

/** No clock, chance, console or network below the edge, and nothing asynchronous in the core. */
export function purity({ sources }: Tree): Violation[] {
  return eachSource(sources, (source, complain) => {
    const core = source.path.startsWith("core/");
    if (!core && !source.path.startsWith("services/")) return;
    const layer = core ? "core" : "services";
    const onlyConverts = convertDates.includes(source.path) &&
      !/\bDate\s*(\.\s*now|\(\s*\))/.test(source.code);
    for (const [line, word] of words(source, core ? [...impure, ...asynchronous] : impure)) {
      if (word === "Date" && onlyConverts) continue;
      complain(
        line,
        `Cannot use ${word} in ${layer}: ${
          asynchronous.includes(word) ? "completions are inputs" : "it is given what it needs"
        }`,
      );
    }
    for (const match of source.code.matchAll(/\bMath\s*\.\s*random\b/g)) {
      complain(
        lineAt(source.text, match.index),
        `Cannot use Math.random in ${layer}: a run must be repeatable from its seed`,
      );
    }
  });
}

/** What a simulator cannot replace. The last two are imports: the global timer, and this process's runtime. */
const ambient =
  /(?<![\w$#.])(set(Timeout|Interval|Immediate)|performance|Date\.now|new Date\(\)|Math\.random|crypto\.(randomUUID|getRandomValues)|AbortSignal\.timeout)(?![\w$])|(?<=^import \{[^}]*)\b(later|runtime)\b(?=[^}]*\} from)/gm;

/** The files and folders of edge/ that use them, and why. */
const ambientAllowed: Readonly<Record<string, string>> = {
  "edge/runtime/": "implements the runtime",
  "edge/util/timer.ts": "has the global timer",
  "edge/open.ts": "is an entry point",
  "edge/node_keys.ts": "is an entry point",
  "edge/cli/": "is an entry point, and runs child programs in real time",
  "edge/console/": "runs in a browser",
  "edge/requests/platform.ts": "is the default of a client",
  "edge/requests/http_client.ts":
    "chooses among the platform's HTTP clients, which `Runtime.request` replaces",
  "edge/requests/http2.ts": "pools the connections of those clients",
  "edge/security/tls/": "issues and checks certificates for real TLS libraries, which use the system's clock",
  "edge/backups/file/blocks.ts": "takes only a checksum function from the runtime",
};

/** A node and a client run on virtual time, and a seed determines all that they do. */
export function givenTime({ sources }: Tree): Violation[] {
  return eachSource(sources, ({ path, text, code }, complain) => {
    if (!path.startsWith("edge/") || Object.keys(ambientAllowed).some((one) => path.startsWith(one))) return;
    for (const match of code.matchAll(ambient)) {
      complain(
        lineAt(text, match.index),
        `Cannot use ${match[0]} here: take time and randomness from the node's runtime`,
      );
    }
  });
}

/**
 * Requests to nodes bypass proxies. The platform's `fetch` uses the proxy of the environment, unless
 * it is given `directly()`. The console runs in a browser, which has its user's proxies.
 */
export function asking({ sources }: Tree): Violation[] {
  return eachSource(sources, (source, complain) => {
    if (
      !source.path.startsWith("edge/") || source.path.startsWith("edge/runtime/") ||
      source.path.startsWith("edge/console/") || source.path === "edge/requests/send.ts"
    ) return;
    if (/\bdirectly\(\)/.test(source.code)) return;
    for (const match of source.code.matchAll(/(?<![\w$.]|async )fetch\(/g)) {
      complain(
        lineAt(source.text, match.index),
        "Cannot call fetch here: ask through edge/requests/http_client.ts, or give it directly()",
      );
    }
  });
}

/** Every file is of limited length, begins with a comment, and has no unfinished work. */
export function shape({ sources }: Tree): Violation[] {
  return eachSource(sources, (source, complain) => {
    const lines = source.text.split("\n").length - (source.text.endsWith("\n") ? 1 : 0);
    const linesMax = source.path.startsWith("tests/") ? testLinesMax : fileLinesMax;
    // No limit may keep a defect from being listed.
    if (lines > linesMax && source.path !== "tests/search/findings.ts") {
      complain(linesMax, `Cannot be ${lines} lines long (at most ${linesMax}): it holds a second idea`);
    }
    if (!/^(#![^\n]*\n)?\/[/*]/.test(source.text)) {
      complain(1, `Cannot begin without a comment: say what the file is for`);
    }
    if (quotesTheForbidden(source.path)) return;
    for (
      const match of source.text.matchAll(/\b(TODO|FIXME|XXX|HACK)\b|\bstubs?\b|\bnot (yet )?implemented\b/g)
    ) {
      complain(lineAt(source.text, match.index), `Cannot ship "${match[0]}": finish it or leave it out`);
    }
  });
}

/** Every source file is part of something a user runs. */
export function reachable({ sources }: Tree): Violation[] {
  const roots = [...entryFiles, "edge/main.ts", "edge/console/main.tsx", "build.ts"];
  const byPath = new Map(sources.map((source) => [source.path, source]));
  const seen = new Set<string>();
  const visit = (path: string): void => {
    const source = byPath.get(path);
    if (source === undefined || seen.has(path)) return;
    seen.add(path);
    for (const { specifier, target } of source.imports) {
      if (specifier === "#runtime") {
        for (const name of ["bun", "deno", "node"]) visit(`edge/runtime/${name}.ts`);
      } else visit(target);
    }
  };
  roots.forEach(visit);
  return eachSource(sources, (source, complain) => {
    if (!/^(core|services|edge)\//.test(source.path) || seen.has(source.path)) return;
    complain(1, `Cannot keep this file: nothing reachable from ${roots.join(", ")} imports it`);
  });
}

/** Every code a user can be given has its status and sentence. */
export function problems({ sources }: Tree): Violation[] {
  const errors = sources.find(({ path }) => path === "core/errors.ts");
  const table = sources.find(({ path }) => path === "edge/formats/problems.ts");
  if (errors === undefined) {
    return [{ path: "core/errors.ts", line: 1, sentence: "Cannot check error codes: the file is gone" }];
  }
  if (table === undefined) {
    return [{
      path: "edge/formats/problems.ts",
      line: 1,
      sentence: "Cannot check error codes: there is no table",
    }];
  }
  const from = errors.text.indexOf("export const errorCodes =");
  const list = errors.text.slice(from, errors.text.indexOf(";", from));
  const codes = [...list.matchAll(/"([a-z-]+)"/g)];
  if (codes.length === 0) {
    return [{ path: errors.path, line: 1, sentence: "Cannot find any error code in it" }];
  }
  return codes
    .filter(([, code]) => !new RegExp(`(^|[\\s{,])("${code}"|${code})\\s*:`, "m").test(table.text))
    .map((match) => ({
      path: table.path,
      line: lineAt(errors.text, from + match.index),
      sentence: `Cannot turn error code "${match[1]}" of core/errors.ts into a status: it has no row`,
    }));
}

/** A path in the manual, as comments, messages and generated files name it. It is not the end of a URL. */
const manualPath = /(?<![\w/.-])docs\/[\w/.-]*\w(#[\w-]+)?/g;

/** Every relative link of a page, and every path of the manual in the product's source, leads somewhere, headings included. */
export function links({ pages, paths, sources }: Tree): Violation[] {
  const anchors = new Map(pages.map((page) => [page.path, headings(page.text)]));
  const violations: Violation[] = [];
  const follow = (from: Tree["pages"][number], at: number, target: string, path: string): void => {
    const anchor = target.split("#")[1];
    const complain = (sentence: string): number =>
      violations.push({ path: from.path, line: lineAt(from.text, at), sentence });
    if (!paths.has(path)) complain(`Cannot follow the link to "${target}": there is no ${path}`);
    else if (anchor !== undefined && anchors.has(path) && !anchors.get(path)!.has(anchor)) {
      complain(`Cannot follow the link to "${target}": ${path} has no such heading`);
    }
  };
  for (const page of pages) {
    const prose = page.text.replace(/^```[\s\S]*?^```/gm, (block) => block.replace(/[^\n]/g, " ")).replace(
      /`[^`\n]*`/g,
      (code) => " ".repeat(code.length),
    );
    for (const match of prose.matchAll(/\]\(([^)\s]+)\)/g)) {
      const target = match[1]!;
      if (/^[a-z]+:/.test(target)) continue;
      const [file = ""] = target.split("#");
      const path = file === "" ? page.path : resolve(page.path, file.startsWith(".") ? file : `./${file}`);
      follow(page, match.index, target, path);
    }
  }
  for (const source of sources.filter(({ path }) => !path.startsWith("tests/"))) {
    for (const { 0: target, index } of source.text.matchAll(manualPath)) {
      follow(source, index, target, target.split("#")[0]!);
    }
  }
  return violations;
}

export const rules: Readonly<Record<string, (tree: Tree) => Violation[]>> = {
  "every import goes the way the layers go": imports,
  "every import in edge goes down its layers": edgeOrder,
  "the services of one group do not ask where data is": localServices,
  "only edge/runtime names a runtime": runtimeNames,
  "core and services are pure": purity,
  "nodes and clients are given their time and randomness": givenTime,
  "requests to nodes bypass proxies": asking,
  "every file is one finished idea": shape,
  "every file is part of the product": reachable,
  "every error code has a status": problems,
  "no code reads our own sentences": sentenceReaders,
  "errors with an outcome or a command are built from parts": wholeMessages,
  "every link leads somewhere": links,
  "no modules import each other at run time": importCycles,
  "no two folders import each other": mutualFolders,
  "every mark has the one form, and its own name": marks,
  "tests wait for conditions instead of sleeping": sleeps,
  "every test is in one suite, and none is skipped silently": suites,
  "tests take their ports from the harness": ports,
};

const isOurs = (specifier: string): boolean => specifier.startsWith(".") || specifier.startsWith("#");

const mayNameRuntime = (path: string): boolean =>
  path.startsWith("edge/runtime/") || path.startsWith("tests/") || path.startsWith("bench/") ||
  path.startsWith("compat/") || path.startsWith("tools/") || path.startsWith("examples/") ||
  runtimeAllowed.has(path);

/** Where code uses any of these as a free name: not as a property, not as a key, not inside a longer word. */
function words(source: Source, names: readonly string[]): [line: number, word: string][] {
  const found: [number, string][] = [];
  for (
    const match of source.code.matchAll(
      new RegExp(`(?<![\\w$#]|(?<!\\.\\.)\\.)(${names.join("|")})(?![\\w$]|\\s*\\??:)`, "g"),
    )
  ) {
    found.push([lineAt(source.text, match.index), match[1]!]);
  }
  return found;
}

/** Anchors the way GitHub makes them. */
function headings(text: string): Set<string> {
  const anchors = new Set<string>();
  for (const match of text.matchAll(/^#{1,6}\s+(.+)$/gm)) {
    const slug = match[1]!.trim().toLowerCase().replace(/[^\p{L}\p{N}\s_-]/gu, "").replace(/\s/g, "-");
    let anchor = slug;
    for (let count = 1; anchors.has(anchor); count++) anchor = `${slug}-${count}`;
    anchors.add(anchor);
  }
  return anchors;
}
