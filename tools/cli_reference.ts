/** Makes docs/reference/cli.md from the table of commands, which also gives the help texts. */
import { clientFlags, commonFlags } from "../edge/cli/arguments.ts";
import type { Command, Flag } from "../edge/cli/command.ts";
import { commands } from "../edge/cli/commands.ts";
import { families, flagRow, usage } from "../edge/cli/help.ts";
import { wrapMarkdown } from "./markdown.ts";

export const referencePath: URL = new URL("../docs/reference/cli.md", import.meta.url);

export function cliReference(): string {
  const sections = families.map(([title, names]) => ({
    title,
    listed: names.flatMap((name) => commands.filter(({ words }) => words[0] === name)),
  }));
  const blocks = [
    "# CLI reference",
    "<!-- Written by `npm run reference`: change edge/cli/commands instead. -->",
    "The help text of every command. [The command line](../building/command-line.md) explains how to connect, the output formats and the exit codes.",
    sections.map(({ title, listed }) => `- **${title}:** ${listed.map(linkTo).join(" · ")}`).join("\n"),
    "## Common flags",
    "Every command accepts these:",
    flagTable(commonFlags),
    "Commands that connect to a node also accept these:",
    flagTable(clientFlags),
    ...sections.flatMap(({ title, listed }) => [`## ${title}`, ...listed.flatMap(blocksOf)]),
  ];
  return wrapMarkdown(`${blocks.join("\n\n")}\n`);
}

function linkTo({ words }: Command): string {
  return `[${words.join(" ")}](#carillon-${words.join("-")})`;
}

function blocksOf(command: Command): string[] {
  const { words, summary, examples, operands = [], flags = [], notes = [], client } = command;
  const rows = [...operands.map(({ name, help }) => [name, help] as const), ...flags.map(flagRow)];
  return [
    `### carillon ${words.join(" ")}`,
    `\`${usage(command)}\`: ${escaped(summary)}.${client ? " Connects to a node." : ""}`,
    ["```sh", ...examples.map((example) => `carillon ${example}`), "```"].join("\n"),
    ...rows.length === 0 ? [] : [table(rows)],
    // Notes are laid out for a terminal.
    ...notes.length === 0 ? [] : [["```text", notes.join("\n\n"), "```"].join("\n")],
  ];
}

function flagTable(flags: readonly Flag[]): string {
  return table(flags.map(flagRow));
}

function table(rows: readonly (readonly [name: string, help: string])[]): string {
  const lines = rows.map(([name, help]) => `| \`${name.replaceAll("|", "\\|")}\` | ${escaped(help)} |`);
  return ["| Argument | Meaning |", "| --- | --- |", ...lines].join("\n");
}

/** For plain text, such as a help text, in which Markdown's punctuation has no meaning. */
export function escaped(text: string): string {
  return text.replace(/[\\`*_[\]<>|$~]/g, "\\$&");
}
