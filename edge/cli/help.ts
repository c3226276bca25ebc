/** Help texts, generated from the table of commands. Examples come first because they are read most. */
import { version } from "../version.ts";
import { flagsOf } from "./arguments.ts";
import type { Command, Flag } from "./command.ts";
import { commands } from "./commands.ts";
import type { Output } from "./io/output.ts";

export const families: readonly (readonly [title: string, names: readonly string[]])[] = [
  ["Start", ["dev", "demo", "init", "cert", "start", "deploy", "rollout"]],
  ["Data", ["kv", "lock", "log", "queue", "machine", "txn", "multicast", "erase", "backup", "etcd"]],
  ["Inspect", ["status", "links", "doctor", "usage", "events", "erasure", "config", "journal", "version"]],
  ["Operate", ["nodes", "regions", "global", "groups", "keys", "place", "locate", "recover", "upgrade"]],
  ["Access", ["token", "issuer", "quota", "audit"]],
  ["Shell", ["completion"]],
];

/** What `carillon` prints without a command. */
export async function overview(output: Output): Promise<void> {
  await output.line(`${output.paint("bold", `carillon ${version}`)} — ordered, replicated data at the edge`);
  await output.line();
  for (const [title, names] of families) {
    for (const [index, name] of names.entries()) {
      await output.line(
        `  ${(index === 0 ? title : "").padEnd(9)}${output.paint("cyan", name.padEnd(12))}${textOf(name)}`,
      );
    }
  }
  await output.line();
  await output.line("Try:  carillon dev            then:  carillon kv put hello world");
  await output.line("Help: carillon <command> --help");
}

/** The first part of a command's summary, or the verbs of a family of commands. */
function textOf(name: string): string {
  const family = commands.filter(({ words }) => words[0] === name);
  return family.length === 1
    ? family[0]!.summary.split(/[:;] /)[0]!
    : family.map(({ words }) => words[1]).join(" · ");
}

/** Prints all commands that start with one word, for `carillon kv --help` and `carillon help kv`. */
export async function familyHelp(output: Output, family: readonly Command[]): Promise<void> {
  const width = Math.max(...family.map((command) => usage(command).length));
  for (const command of family) await output.line(`  ${usage(command).padEnd(width + 2)}${command.summary}`);
  await output.line();
  await output.line(`Help: carillon ${family[0]!.words[0]} <verb> --help`);
}

export async function commandHelp(output: Output, command: Command): Promise<void> {
  await output.line(`${output.paint("bold", `carillon ${command.words.join(" ")}`)} — ${command.summary}`);
  await output.line();
  for (const example of command.examples) {
    const [typed, why] = example.split("  # ");
    await output.line(
      `  ${output.paint("dim", "$")} carillon ${typed}${
        why === undefined ? "" : output.paint("dim", `   # ${why}`)
      }`,
    );
  }
  await output.line();
  await output.line(`Usage: ${usage(command)}`);
  const operands = (command.operands ?? []).map((operand): [string, string] => [operand.name, operand.help]);
  const own = (command.flags ?? []).map(flagRow);
  const shared = flagsOf(command).filter((flag) => !(command.flags ?? []).includes(flag)).map(flagRow);
  const width = Math.max(...[...operands, ...own, ...shared].map(([name]) => name.length));
  for (const rows of [operands, own, shared]) {
    if (rows.length === 0) continue;
    await output.line();
    for (const [name, what] of rows) {
      await output.line(`  ${output.paint("cyan", name.padEnd(width + 2))}${what}`);
    }
  }
  for (const note of command.notes ?? []) {
    await output.line();
    await output.line(note);
  }
}

export function usage(command: Command): string {
  const operands = (command.operands ?? []).map(({ name, optional, many }) => {
    const shown = many ? `${name}…` : name;
    return optional ? `[${shown}]` : shown;
  });
  return ["carillon", ...command.words, ...operands, ...((command.flags ?? []).length > 0 ? ["[flags]"] : [])]
    .join(" ");
}

export function flagRow(flag: Flag): [string, string] {
  const short = flag.short === undefined ? "" : `-${flag.short}, `;
  const value = flag.value === undefined ? "" : ` ${flag.value}`;
  return [`${short}--${flag.name}${value}${flag.many ? " …" : ""}`, flag.help];
}
