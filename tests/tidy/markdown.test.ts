/** The rule for line breaks in Markdown. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { markdownFiles, wrapMarkdown } from "../../tools/markdown.ts";

const root = join(import.meta.dir, "../..");
const words = (count: number) => Array(count).fill("word").join(" ");
const rendered = (text: string) => Bun.markdown.html(text).replace(/\s+/g, " ");

test("every Markdown file is as `npm run markdown` leaves it", () => {
  const paths = markdownFiles();
  expect(paths).toContain("docs/README.md");
  expect(paths.filter((path) => {
    const text = readFileSync(join(root, path), "utf8");
    return wrapMarkdown(text) !== text;
  })).toEqual([]);
});

test("paragraphs, items and quotes are filled to 120 columns", () => {
  expect(wrapMarkdown(`one\ntwo\n\n1. ${words(25)}\n   - a\n     b\n\n> ${words(25)}\n`)).toBe(
    `one two\n\n1. ${words(23)}\n   word word\n   - a b\n\n> ${words(23)}\n> word word\n`,
  );
});

test("tables, headings and code keep their lines", () => {
  const text = `# ${words(30)}\n| ${words(30)} |\n| --- |\n\n- a\n\n  \`\`\`sh\n  b\n  ${
    words(30)
  }\n  \`\`\`\n`;
  expect(wrapMarkdown(text)).toBe(text);
});

test.each(["`a b c`", "[a b c](d.md)", "- a", "1. a", "# a", "> a", "| a", "<b>a</b>", "+ a", "==="])(
  "a break near %s changes no rendered page, and splits no code span or link",
  (text) => {
    for (const padding of ["", "a ", "aa ", "aaa ", "aaaa ", "aaaaa "]) {
      const page = `${words(23)} ${padding}${text}\n`;
      if (/^[`[]/.test(text)) expect(wrapMarkdown(page)).toContain(text);
      expect(rendered(wrapMarkdown(page))).toBe(rendered(page));
      expect(wrapMarkdown(wrapMarkdown(page))).toBe(wrapMarkdown(page));
    }
  },
);
