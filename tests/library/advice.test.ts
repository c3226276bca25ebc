/** Advice names only commands that exist, and only flags and options that the call which gives it accepts. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { CarillonError, errorCodes, unknownAdvice } from "../../core/errors.ts";
import { flagsAlone, flagsOf, parseCommandLine } from "../../edge/cli/arguments.ts";
import type { Command } from "../../edge/cli/command.ts";
import { commands } from "../../edge/cli/commands.ts";
import { failureOf } from "../../edge/cli/failure.ts";
import { sendBy } from "../../edge/requests/send.ts";
import { open } from "../../mod.ts";
import { carillonOperations } from "../../services/operations/carillon.ts";
import { kvOperations } from "../../services/operations/kv.ts";
import { consumerOperations, logOperations } from "../../services/operations/log.ts";
import { callOn, type Operation } from "../../services/operations/operation.ts";
import { idempotent } from "../../services/operations/options.ts";
import { tenantOperations } from "../../services/operations/tenants.ts";
import { slow } from "../harness/slow.ts";
import { childrenOf, parseProgram, type SyntaxNode } from "../planted/syntax.ts";

const root = join(import.meta.dir, "../..");
const nameOf = ({ words }: Command): string => words.join(" ");
const matchesOf = (text: string, pattern: RegExp): string[] =>
  Array.from(text.matchAll(pattern), ([, one]) => one!);
const flagsIn = (text: string): string[] => matchesOf(text, /(?<![\w-])--([a-z][\w.-]*\w)(?![\w.-]*\0)/g);

/** Stands for a value that a message inserts. */
const hole = "\0";
const firstWords = [...new Set(commands.map(({ words }) => words[0]))].join("|");
const longNames = commands.filter(({ words }) => words.length > 1).map(nameOf).join("|");
/** It ends at punctuation. A message may leave out the program's name before a command with flags. */
const commandLine = new RegExp(
  `(?:(?<![\\w/@.-])carillon (?=[a-z])|(?<![\\w-])(?=(?:${longNames})\\b[^,;.:"]* --)|^(?=(?:${firstWords}) --))` +
    `((?:(?![,;.:](?: |$)| [(&|>#]|  | or | and )[^"\`)\\n])*)`,
  "g",
);

/** What the parser objects to. Prose may follow a command, or omit its operands, so only `isWhole` checks those. */
function parseError(line: string, isWhole: boolean): string[] {
  const argv = line.replace(/^help\b/, "").replaceAll(hole, " X").match(/'[^']*'|\S+/g) ?? [];
  const command = commands.filter(({ words }) => words.every((word, at) => argv[at] === word)).at(-1);
  // It names a family of commands, or inserts the verb.
  if (!command && new RegExp(`^((${firstWords})( |$))?([A-Z-]|$)`).test(argv.join(" "))) return [];
  const flags = flagsIn(line).map((name) =>
    command && flagsOf(command).find((flag) => flag.name === name)?.value ? `--${name}=X` : `--${name}`
  );
  try {
    parseCommandLine(commands, isWhole ? argv : [...command?.words ?? argv.slice(0, 2), ...flags, "--help"]);
    return [];
  } catch (error) {
    return [`"carillon ${line}": ${(error as Error).message}`];
  }
}

/** The faults of a text that one of these commands shows. */
function faultsOfText(text: string, givers: readonly Command[], isWhole = false): string[] {
  const known = new Set([...flagsAlone, ...givers.flatMap(flagsOf)].map(({ name }) => name));
  const rest = text.replace(commandLine, "");
  // A flag may also belong to a command that the text names.
  for (const command of commands) {
    if (!text.includes(command.words.length > 1 ? nameOf(command) : `carillon ${nameOf(command)}`)) continue;
    for (const { name } of flagsOf(command)) known.add(name);
  }
  const advised = [...flagsIn(rest), ...isWhole && /idempotency key/.test(rest) ? ["idempotency-key"] : []];
  return [
    ...matchesOf(text, commandLine).flatMap((line) => parseError(line, isWhole)),
    ...advised.filter((name) => !known.has(name)).map((name) => `--${name} is refused: ${text}`),
  ];
}

function faultsOfFailures(command: Command): string[] {
  const facts = new Set(
    matchesOf(sources.get("edge/cli/failure.ts")!, /(?:facts\["|"(?=\w+" in (?:error\.)?facts))(\w+)/g),
  );
  const { operands = [] } = command;
  const texts = new Set<string>();
  for (const given of [operands, operands.filter(({ optional }) => !optional)]) {
    for (const code of errorCodes) {
      for (const [outcome, advice] of [["none", ""], ["unknown", `; ${unknownAdvice}`]] as const) {
        for (const fact of ["", ...facts].filter((name) => name !== "log")) {
          const error = new CarillonError(code, `Cannot work: it failed${advice}`, {
            outcome,
            facts: { [fact]: true },
          });
          const { message, next } = failureOf(error, command.words, given.map(({ name }) => `<${name}>`));
          texts.add(message).add(next);
        }
      }
    }
  }
  return [...texts].flatMap((text) => [...faultsOfText(text, [command], true), ...misplacedOperands(text)])
    .map((fault) => `${nameOf(command)}: ${fault}`);
}

/** Such as the name of a file where a key belongs. */
function misplacedOperands(next: string): string[] {
  const [line = ""] = matchesOf(next, commandLine);
  const command = commands.find((one) => line.startsWith(`${nameOf(one)} `));
  const given = line.split(" --")[0]!.split(" ").slice(command?.words.length);
  const fits = given.every((word, at) =>
    !/<|''|undefined/.test(word) || word.includes(`<${command?.operands?.[at]?.name}>`)
  );
  return fits ? [] : [`"${next}" has the wrong operand`];
}

const files = ["core", "services", "edge"]
  .flatMap((folder) =>
    readdirSync(join(root, folder), { recursive: true }).map((file) => `${folder}/${file}`)
  )
  .filter((path) => /(?<!\.d|_page)\.ts$/.test(path) && !path.startsWith("edge/console/"));
const sources = new Map(files.map((path) => [path, readFileSync(join(root, path), "utf8")]));

/** The strings of a file, with those joined that are added to each other. */
function textsOf(node: SyntaxNode, texts: string[] = []): string[] {
  const join = (part: SyntaxNode): string => {
    if (part.type === "StringLiteral") return part["value"] as string;
    if (part.type === "BinaryExpression" && part["operator"] === "+") {
      return childrenOf(part).map(join).join("");
    }
    if (part.type === "TemplateElement") return (part["value"] as { cooked: string }).cooked;
    if (part.type === "TemplateLiteral") return childrenOf(part).map(join).join("");
    for (const child of childrenOf(part)) textsOf(child, texts);
    return hole;
  };
  texts.push(join(node));
  return texts;
}

/** The commands whose code imports each file. The table's own files import every command, and are not followed. */
function giversByFile(): Map<string, Command[]> {
  const importsIn = (text: string, folder: string): string[] =>
    matchesOf(text, /(?:^import (?!type)[^;]*?from |import\()"(\.[^"]+)"/gm).map((path) =>
      join(folder, path)
    );
  const givers = new Map<string, Command[]>();
  for (const command of commands) {
    const table = files.find((path) =>
      path.startsWith("edge/cli/commands/") &&
      sources.get(path)!.includes(`words: ["${command.words.join('", "')}"]`)
    );
    const own = importsIn(`${command.run}`, "edge/cli/commands").filter((path) => sources.has(path));
    const reached = new Set(own.length > 0 || !table ? own : importsIn(sources.get(table)!, dirname(table)));
    for (const path of reached) {
      if (!path.startsWith("edge/cli/") || path.startsWith("edge/cli/commands")) continue;
      givers.set(path, [...givers.get(path) ?? [], command]);
      for (const next of importsIn(sources.get(path)!, dirname(path))) reached.add(next);
    }
  }
  return givers;
}

/** Scripts, labels in stored and sent data, other programs' flags, and sentences that only mention ours. */
const noAdvice = new RegExp(
  [
    /\n.*\n|^#/,
    /^carillon (udp|link|join|backup \d|checkpoint$|data$)/,
    /^npm |\bfly \w+ \w+|of Docker/,
    /carillon (command|crashes)|reads with --at/,
  ].map(({ source }) => source).join("|"),
);

function faultsOfSources(): string[] {
  const givers = giversByFile();
  const fields = new Set(
    [...sources.values()].flatMap((source) => matchesOf(source, /readonly (\w+)\??[:(]/g)),
  );
  return [...sources].filter(([, source]) => /--[a-z]|carillon |\{ \w/.test(source)).flatMap((
    [path, source],
  ) =>
    textsOf(parseProgram(source))
      .filter((text) =>
        /^(carillon |Cannot )|\b(the|with|or|add|pass|use|run) /.test(text) && !noAdvice.test(text)
      )
      .flatMap((text) => [
        // `faultsOfFailures` checks those of failure.ts for each command.
        ...faultsOfText(text, path !== "edge/cli/failure.ts" && givers.get(path) || commands),
        ...matchesOf(text, /\b(?:pass|add|with|use|set) \{ (\w+)[:, ]/gi).filter((name) => !fields.has(name))
          .map((name) => `there is no option ${name}: ${text}`),
      ])
      .map((fault) => `${path}: ${fault.replaceAll(hole, "…")}`)
  );
}

/** Calls each operation with each of its options wrong, and while every response is lost. */
async function faultsOfOperations(): Promise<string[]> {
  const send = sendBy(() => Promise.reject(new Error("the response was lost")));
  await using carillon = await open("http://localhost:1", { send });
  const [log, version] = [carillon.log("jobs"), "00530492d2c9e0000100"];
  const samples = {
    key: "k",
    value: "v",
    values: ["v"],
    groups: ["g"],
    by: 1,
    version,
    ttlMs: 1_000,
    moment: version,
  };
  const transact = { label: "transact", method: "transact", parameters: ["other"], options: idempotent };
  const targets = [
    [carillon.kv, kvOperations],
    [log, logOperations],
    [log.consumer("c"), consumerOperations],
    [carillon, { ...carillonOperations, ...tenantOperations, transact }],
  ] as [object, Record<string, Operation>][];
  const all = new Set(
    targets.flatMap(([, table]) => Object.values(table).flatMap(({ options }) => Object.keys(options))),
  );
  const others = [
    "k",
    "k/",
    0,
    ["k"],
    { prefix: "k/" },
    (tx: { delete(key: string): void }) => tx.delete("k"),
  ];
  const faults = await Promise.all(
    targets.flatMap(([target, table]) =>
      Object.values(table).filter(({ method, isStream, effect }) =>
        method in target && !isStream && effect !== "ongoing"
      )
        .flatMap((operation) => {
          const call = (other: unknown, options: object): Promise<string> =>
            Promise.try(() =>
              callOn(target, operation, [
                ...operation.parameters.map((kind) => samples[kind as keyof typeof samples] ?? other),
                { timeoutMs: 50, ...options },
              ])
            ).then(() => "", ({ message }: Error) => message);
          const mistakes = Object.keys(operation.options).flatMap((
            name,
          ) => [{ [name]: undefined }, { [name]: NaN }]);
          return (operation.parameters.every((kind) => `${kind}` in samples) ? [null] : others).flatMap((
            other,
          ) =>
            [{}, ...mistakes].map(async (options) => {
              const message = await call(other, options);
              const named = matchesOf(
                message.replace("idempotency key", "idempotencyKey"),
                /(\b[a-z]+[A-Z]\w+|(?<=\{ )\w+)/g,
              );
              const refused: string[] = [];
              for (const name of named.filter((name) => all.has(name) && !(name in options))) {
                const value = name === "idempotencyKey" ? "k" : 1;
                const answer = await call(other, { [name]: value });
                if (answer !== message && /no such option|with an idempotency key:/.test(answer)) {
                  refused.push(`${operation.label} refuses ${name}: ${message}`);
                }
              }
              return refused;
            })
          );
        })
    ),
  );
  return [...new Set(faults.flat())];
}

slow.test("all advice is accepted by the call that gives it", async () => {
  expect([...commands.flatMap(faultsOfFailures), ...faultsOfSources(), ...await faultsOfOperations()])
    .toEqual([]);
}, 120_000);

test("advice that does not work is found", () => {
  const get = commands.filter((command) => nameOf(command) === "kv get");
  const texts = [
    "add --insist",
    "run carillon kv lst",
    "try: carillon kv ls --force",
    "use the idempotency key",
  ];
  expect(texts.map((text) => faultsOfText(text, get, true).length)).toEqual([1, 1, 1, 1]);
  expect(faultsOfText("add --at, or run: carillon kv ls --reverse", get)).toEqual([]);
});
