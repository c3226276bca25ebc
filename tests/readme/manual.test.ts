/** The manual has one index, and names releases by their versions. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { readTree } from "../tidy/sources.ts";

const { pages, sources } = readTree(join(import.meta.dir, "../.."));
const textOf = (path: string) => pages.find((page) => page.path === path)!.text;

test("the index lists every page, so that each is two links from the README", () => {
  expect(textOf("README.md")).toContain("](docs/README.md)");
  const index = textOf("docs/README.md");
  const inFolders = pages.filter(({ text }) => !text.startsWith("This page has moved"))
    .flatMap(({ path }) => /^docs\/(\w+\/[\w.-]+\.md)$/.exec(path)?.[1] ?? []);
  expect(inFolders.length).toBeGreaterThan(50);
  expect(inFolders.filter((path) => !index.includes(`](${path})`))).toEqual([]);
});

test("only the table of releases names commits", () => {
  const table = /^\| \d\.\d\.\d \| ([\da-f]{7,8}) \|.*$/gm;
  const releases = [...textOf("docs/reference/compatibility.md").matchAll(table)].map((row) => row[1]!);
  expect(releases.length).toBeGreaterThanOrEqual(4);
  const commit = new RegExp(`${releases.join("|")}|\\bcommit [\\da-f]{7,}\\b`);
  const product = sources.filter(({ path }) => /^(core|services|edge|tools)\//.test(path));
  const naming = [...pages, ...product].filter(({ path, text }) =>
    !path.startsWith("tests/") && commit.test(text.replace(table, ""))
  );
  expect(naming.map(({ path }) => path)).toEqual([]);
});

test("no page or message advises a read to settle an unknown outcome", () => {
  const advice = /(read|check)( it)? before (you )?(repeat|retry)|shows whether the \w+ was applied/i;
  // The reference of the library is generated from the source.
  const written = [...pages, ...sources].filter(({ path }) =>
    !/^(tests|docs\/reference\/library)\//.test(path)
  );
  expect(written.filter(({ text }) => advice.test(text)).map(({ path }) => path)).toEqual([]);
});
