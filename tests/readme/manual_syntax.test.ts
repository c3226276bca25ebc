/** Every command line in the manual parses, and every TOML block has only known settings. Nothing is run. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { parseCommandLine } from "../../edge/cli/arguments.ts";
import { commands } from "../../edge/cli/commands.ts";
import { settingsByKey } from "../../edge/config/settings.ts";
import { readDelays, readGlobal, readGroups, readNodes, readRegions } from "../../edge/config/tables.ts";
import { readTokens } from "../../edge/config/tokens.ts";
import { parseToml } from "../../edge/config/toml.ts";
import { slow } from "../harness/slow.ts";

const root = join(import.meta.dir, "../..");
// The CLI reference is generated from the table of commands, and has synopses instead of command lines.
const pages = ["docs", "examples"]
  .flatMap((folder) =>
    readdirSync(join(root, folder), { recursive: true }).map((file) => `${folder}/${file}`)
  )
  .filter((path) => path.endsWith(".md") && !/node_modules|reference.cli\.md$/.test(path))
  .concat("README.md", "SECURITY.md", "CONTRIBUTING.md", "ARCHITECTURE.md")
  .map((path) => ({ path, text: readFileSync(join(root, path), "utf8") }));

/** Byte strings of the wire and backup formats, which only look like commands. */
const formatLabel = /^carillon (udp|link|join|backup \d)\b/;
/** Also matches a block that is indented in a list. */
const fence = /^ *```(\w*)\n([\s\S]*?)^ *```$/gm;
const blocksIn = (page: string, ...languages: string[]): string[] =>
  [...page.matchAll(fence)].filter(([, language]) => languages.includes(language!)).map((block) => block[2]!);

/** The arguments of each `carillon` in a line of shell. */
function invocationsIn(line: string): string[][] {
  const found: string[][] = [];
  const inner = /\$\(([^()]*)\)/g;
  for (const [, substituted] of line.matchAll(inner)) found.push(...invocationsIn(substituted!));
  const tokens = line.replace(inner, "VALUE")
    .match(/#.*|\d?[<>]+&? *[^\s;|)]+|[|&;()]+|(?:'[^']*'|"(?:\\.|[^"])*"|[^\s|&;()<>])+/g) ?? [];
  let words: string[] = [];
  for (const token of [...tokens.filter((one) => !/^(#|\d?[<>])/.test(one)), ";"]) {
    if (!/^[|&;()]/.test(token)) {
      words.push(token.replace(/'([^']*)'|"((?:\\.|[^"])*)"/g, "$1$2"));
      continue;
    }
    const start = words.findIndex((word) =>
      !/^(\w+=.*|do|then|until|while|if|env|sudo|exec|npx)$/.test(word)
    );
    if (words[start] === "carillon") found.push(words.slice(start + 1));
    words = [];
  }
  return found;
}

/** `isWhole` is false for inline code, which may name a command or a flag without its operands. */
function commandLinesIn(page: string): { words: string[]; isWhole: boolean }[] {
  const joined = (block: string): string[] => block.replace(/\\\n/g, " ").split("\n");
  const typed = [
    ...blocksIn(page, "sh", "bash").flatMap(joined),
    ...blocksIn(page, "console", "text").flatMap(joined).flatMap((line) =>
      /^ *\$ (.*)/.exec(line)?.[1] ?? []
    ),
  ];
  const inline = Array.from(page.replace(fence, "").matchAll(/`([^`]+)`/g), ([, code]) => {
    const line = code!.replace(/\s+/g, " ").replaceAll("\\|", "|");
    if (formatLabel.test(line)) return "";
    // Prose often leaves out the program's name, as in `rollout up --hold`.
    const isShort = / --\w/.test(line) &&
      commands.some(({ words }) => words.length > 1 && line.startsWith(`${words.join(" ")} `));
    return isShort ? `carillon ${line}` : line;
  });
  return [
    ...typed.flatMap(invocationsIn).map((words) => ({ words, isWhole: true })),
    ...inline.flatMap(invocationsIn).map((words) => ({ words, isWhole: false })),
  ];
}

function commandError(words: string[], isWhole: boolean): string | null {
  if (words[0] === "help") return commandError(words.slice(1), false);
  const argv = words.filter((word) => word !== "…").map((word) => word === "PLATFORM" ? "systemd" : word);
  try {
    const { command, operands } = parseCommandLine(commands, argv);
    const isNested = command?.words.join(" ") === "rollout run" && operands[0] !== "COMMAND";
    return isNested ? commandError([...operands], isWhole) : null;
  } catch (error) {
    const { message } = error as Error;
    const isShortened = / is missing$|: it needs (one of|a value)/.test(message);
    return isShortened && (!isWhole || words.includes("…")) ? null : message;
  }
}

const commandErrorsIn = (page: string): string[] =>
  commandLinesIn(page).flatMap(({ words, isWhole }) => {
    const error = commandError(words, isWhole);
    return error === null ? [] : `carillon ${words.join(" ")}: ${error}`;
  });

const tableReaders: Record<string, (value: unknown) => unknown> = {
  nodes: readNodes,
  groups: readGroups,
  regions: readRegions,
  global: readGlobal,
  tokens: readTokens,
  dev: (table) => readDelays((table as { delays: unknown }).delays),
};

/** A block is usually a part of a file, so each table is checked alone. */
function settingErrorsIn(page: string): string[] {
  return blocksIn(page, "toml").flatMap((text) => {
    try {
      return Object.entries(parseToml({ path: "block", text })).flatMap(([section, table]) => {
        if (section in tableReaders) {
          tableReaders[section]!(table);
          return [];
        }
        const keys = typeof table === "object"
          ? Object.keys(table!).map((key) => `${section}.${key}`)
          : [section];
        return keys.filter((key) => !(key in settingsByKey)).map((key) => `unknown setting ${key}`);
      });
    } catch (error) {
      return (error as Error).message;
    }
  });
}

const inAllPages = (errorsIn: (page: string) => string[]): string[] =>
  pages.flatMap(({ path, text }) => errorsIn(text).map((error) => `${path}: ${error}`));

slow.test("every command line in the manual parses", () => {
  expect(pages.flatMap(({ text }) => commandLinesIn(text)).length).toBeGreaterThan(300);
  expect(inAllPages(commandErrorsIn)).toEqual([]);
});

test("every TOML block in the manual has only known settings", () => {
  expect(pages.flatMap(({ text }) => blocksIn(text, "toml")).length).toBeGreaterThan(8);
  expect(inAllPages(settingErrorsIn)).toEqual([]);
});

test.each([
  "Run `carillon doctr`.",
  "Run `carillon rollout run -- nodes list`.",
  "Run `rollout up --hld`.",
  "1. Run:\n\n   ```sh\n   a=$(carillon kv get)\n   ```",
  "```console\n$ true | A=b carillon kv put 'a b' c \\\n  --tll 5s > /dev/null # comment\n```",
  "```toml\n[node]\nmemoryMB = 512\n```",
  '```toml\n[regions.fra]\nsurvives = "node"\n```',
])("the mistake is found in %j", (page) => {
  expect([...commandErrorsIn(page), ...settingErrorsIn(page)]).toHaveLength(1);
});
