/** The reference pages list everything that the product has. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { commands } from "../../edge/cli/commands.ts";
import { alertsFile } from "../../edge/cli/deploy/alerts.ts";
import { cliReference, referencePath } from "../../tools/cli_reference.ts";

const root = join(import.meta.dir, "../..");

test("docs/reference/cli.md is what `npm run reference` writes, and has every command", () => {
  const page = readFileSync(referencePath, "utf8");
  expect(page).toBe(cliReference());
  const headings = Array.from(page.matchAll(/^### carillon (.+)$/gm), ([, words]) => words);
  expect(headings.sort()).toEqual(commands.map(({ words }) => words.join(" ")).sort());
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
