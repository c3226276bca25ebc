/** The reference pages list everything that the product has. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { commands } from "../../edge/cli/commands.ts";
import { alertsFile } from "../../edge/cli/deploy/alerts.ts";
import { operations } from "../../edge/protocols/http/routes.ts";
import { cliReference, referencePath } from "../../tools/cli_reference.ts";
import { entryFiles } from "../../tools/entries.ts";
import { httpReference, routesPath } from "../../tools/http_reference.ts";
import { libraryReference } from "../../tools/library_reference.ts";
import { schemaTypes } from "../../tools/schema_types.ts";
import { slow } from "../harness/slow.ts";

const root = join(import.meta.dir, "../..");

test("docs/reference/cli.md is what `npm run reference` writes, and has every command", () => {
  const page = readFileSync(referencePath, "utf8");
  expect(page).toBe(cliReference());
  const headings = Array.from(page.matchAll(/^### carillon (.+)$/gm), ([, words]) => words);
  expect(headings.sort()).toEqual(commands.map(({ words }) => words.join(" ")).sort());
});

test("docs/reference/routes.md is what `npm run reference` writes, and has every route", () => {
  const page = readFileSync(routesPath, "utf8");
  expect(page).toBe(httpReference());
  expect(Array.from(page.matchAll(/^### ([A-Z]+ \/.*)$/gm), ([, route]) => route))
    .toEqual(Object.keys(operations));
});

test("docs/reference/metrics.md names every metric in full, and no others", () => {
  const folder = join(root, "edge/protocols/http/metrics");
  const source = readdirSync(folder).map((file) => readFileSync(join(folder, file), "utf8")).join("");
  const namesIn = (text: string, pattern: RegExp) => Array.from(text.matchAll(pattern), ([, name]) => name!);
  const page = readFileSync(join(root, "docs/reference/metrics.md"), "utf8");
  expect(namesIn(page, /`(carillon_\w+)/g).sort())
    .toEqual([...new Set(namesIn(source, /"(carillon_\w+)"/g))].sort());
});

test("every generated alert names a section of docs/operating/monitoring.md, which lists it", () => {
  const page = readFileSync(join(root, "docs/operating/monitoring.md"), "utf8");
  const { groups } = Bun.YAML.parse(alertsFile("carillon")) as {
    groups: { rules: { alert: string; annotations: { runbook: string } }[] }[];
  };
  const anchors = Array.from(
    page.matchAll(/^#+ (.+)$/gm),
    ([, title]) => title!.toLowerCase().replaceAll(" ", "-"),
  );
  expect(groups[0]!.rules.length).toBeGreaterThan(20);
  for (const { alert, annotations: { runbook } } of groups[0]!.rules) {
    expect(anchors.map((anchor) => `docs/operating/monitoring.md#${anchor}`)).toContain(runbook);
    expect(page).toContain(`\`${alert}\``);
  }
});

test("the interfaces in edge/admin/types are what `npm run reference` writes from the schemas", async () => {
  const files = await schemaTypes();
  expect([...files.keys()].map((path) => basename(path)).sort()).toEqual(
    readdirSync(join(root, "edge/admin/types")).sort(),
  );
  for (const [path, text] of files) expect(readFileSync(join(root, path), "utf8"), path).toBe(text);
}, 60_000);

slow.test(
  "the library reference is what `npm run reference` writes, and has every export with its fields",
  async () => {
    const pages = await libraryReference();
    for (const [path, text] of pages) expect(readFileSync(join(root, path), "utf8"), path).toBe(text);
    expect(readdirSync(join(root, "docs/reference/library")).length).toBe(pages.size - 1);

    // Read from the entry points themselves, so that this does not depend on `deno doc`.
    const source = entryFiles.map((path) => readFileSync(join(root, path), "utf8"))
      .join("");
    const exported = [...source.matchAll(/^export (?:function (\w+)|(?:type )?\{([^}]*)\})/gm)]
      .flatMap(([, name, list]) => name ?? list!.match(/\w+/g)!).filter((word) => word !== "type");
    expect(exported.length).toBeGreaterThan(150);
    const all = [...pages.values()].join("");
    const index = pages.get("docs/reference/library.md")!;
    expect(exported.filter((name) => !all.includes(`\n## ${name}\n`) || !index.includes(`[${name}](`)))
      .toEqual([]);
    expect(all).not.toMatch(/\bStatic\b/);
    expect(all).toContain("| `q1` | number | Election quorum (Paxos phase 1). |");
    expect(all).toMatch(/\*\*kv\.put\*\*\(key: \[Key\].*options\?: \[WriteOptions\]\(#writeoptions\)/);
    expect(all).toMatch(/\*\*txn\.list\*\*\(prefix: \[Key\]\S*, limit\?: number\): this/);
  },
  60_000,
);
