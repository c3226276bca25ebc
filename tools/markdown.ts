/**
 * `npm run markdown`: fills the paragraphs of all Markdown files to one width. Tables, headings and code keep their lines.
 * `deno fmt` would also pad every table cell to the widest of its column, and reformat the examples.
 */
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const root = join(import.meta.dir, "..");
/** Licences are quoted as they are, and fixtures keep their bytes. */
const verbatim = /NOTICES\.md$|^tests\/data\//;
/** Indentation and quote marks, and then the marker of a list item, if any. */
const lineStart = /^([ >]*)((?:[-*+]|\d+[.)]) +(?:\[[ x]\] )?)?/;
/** A heading, table row, HTML tag, alert, link definition, rule or blank line. */
const notProse = /^(#+ |\||<[!/a-z]|\[!|\[[^\]]+\]: |[-=*_]{3,}$|$)/;
/** A word that would begin another block at the start of a line. */
const beginsBlock = /^([-*+=_]+$|#+$|\d+[.)]$|[>|<]|```|~~~|\[!)/;
/** Code spans and links are not broken, so that they can be searched for and copied. */
const word = /(?:(`+).*?\1|\[[^\]]*\]\([^)]*\)|[^ ])+/g;

export function wrapMarkdown(text: string, columnsMax: number = 120): string {
  const lines = text.split("\n");
  const wrapped: string[] = [];
  let fence: string | null = null;
  for (let index = 0; index < lines.length; index++) {
    const line = lines[index]!;
    const [start, indent, marker = ""] = lineStart.exec(line)!;
    const content = line.slice(start.length);
    const ticks = ticksOf(content);
    if (fence !== null || ticks !== null || notProse.test(content)) {
      if (fence === null) fence = ticks;
      else if (content.startsWith(fence)) fence = null;
      wrapped.push(line);
      continue;
    }
    let paragraph = content.trim();
    while (!paragraph.endsWith("\\") && continuesParagraph(lines[index + 1] ?? "")) {
      paragraph += ` ${lines[++index]!.replace(lineStart, "").trim()}`;
    }
    // A checkbox is part of the item's text, so it does not indent the following lines.
    const hanging = indent + " ".repeat(marker.replace(/\[.\] $/, "").length);
    wrapped.push(...fill(paragraph, [start, hanging], columnsMax));
  }
  return wrapped.join("\n");
}

/** The paths of the files that follow the rule, from the root. */
export function markdownFiles(): string[] {
  const args = ["ls-files", "-z", "--cached", "--others", "--exclude-standard", "*.md"];
  return execFileSync("git", args, { cwd: root, encoding: "utf8" }).split("\0")
    .filter((path) => path !== "" && !verbatim.test(path) && existsSync(join(root, path)));
}

function ticksOf(content: string): string | null {
  return /^(`{3,}(?=[^`]*$)|~{3,})/.exec(content)?.[0] ?? null;
}

function continuesParagraph(line: string): boolean {
  const [start, , marker] = lineStart.exec(line)!;
  const content = line.slice(start.length);
  return marker === undefined && !notProse.test(content) && ticksOf(content) === null;
}

function fill(
  paragraph: string,
  [firstPrefix, prefix]: readonly [string, string],
  columnsMax: number,
): string[] {
  const units: string[] = [];
  for (const [one] of paragraph.matchAll(word)) {
    units.push(units.length > 0 && beginsBlock.test(one) ? `${units.pop()} ${one}` : one);
  }
  const lines = [firstPrefix + units[0]];
  for (const unit of units.slice(1)) {
    if (lines.at(-1)!.length + 1 + unit.length <= columnsMax) lines.push(`${lines.pop()} ${unit}`);
    else lines.push(prefix + unit);
  }
  return lines;
}

if (import.meta.main) {
  for (const path of markdownFiles()) {
    const text = readFileSync(join(root, path), "utf8");
    const wrapped = wrapMarkdown(text);
    if (wrapped !== text) writeFileSync(join(root, path), wrapped);
  }
}
