/** deno.json lists the entry points. Whatever cannot read that list has to agree with it. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { entryFiles, entryPoints } from "../../tools/entries.ts";

const read = (path: string): string => readFileSync(new URL(`../../${path}`, import.meta.url), "utf8");

test("package.json exports every entry point, and `npm run check` checks it", () => {
  const manifest = JSON.parse(read("package.json"));
  const exported = entryPoints.map(({ specifier, file }) => {
    const name = file.replace(/\.ts$/, "");
    const files = { types: `./dist/package/types/${name}.d.ts`, default: `./dist/package/${name}.js` };
    return [specifier.replace(manifest.name, "."), files];
  });
  expect(manifest.exports).toEqual({ ...Object.fromEntries(exported), "./package.json": "./package.json" });
  expect(manifest.scripts.check).toContain(`deno check ${entryFiles.join(" ")} `);
});

test("the library reference lists every entry point", () => {
  const page = read("docs/reference/library.md");
  for (const { specifier } of entryPoints) expect(page).toContain(`| \`${specifier}\` |`);
});
