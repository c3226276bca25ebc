/**
 * Parses a command line into a command, operands and flags. Unknown words and flags are usage errors with a
 * suggestion.
 */
import { parseArgs } from "@std/cli/parse-args";
import { suggest } from "../util/suggest.ts";
import { type Command, type Flag, UsageError } from "./command.ts";

/** Flags that every command has. */
export const commonFlags: readonly Flag[] = [
  { name: "help", short: "h", help: "show help for this command" },
  { name: "json", help: "print one JSON document instead of text" },
  { name: "ndjson", help: "print one JSON document per line" },
  {
    name: "color",
    value: "auto|always|never",
    help: "whether to print in colour (default: auto, which follows NO_COLOR and FORCE_COLOR)",
  },
];

/** Flags of a line without a command. */
export const flagsAlone: readonly Flag[] = [
  ...commonFlags,
  { name: "version", short: "V", help: "print the version of this program" },
];

/** Flags of commands that connect to a node. */
export const clientFlags: readonly Flag[] = [
  {
    name: "url",
    value: "URL",
    help:
      "node URL; with several, separated by commas, the first that responds (default: $CARILLON_URL, else localhost:4100)",
  },
  { name: "token", value: "TOKEN", help: "access token (default: $CARILLON_TOKEN)" },
  {
    name: "allow-http",
    help: "also send the token to an http:// URL that is not internal (default: $CARILLON_ALLOW_HTTP)",
  },
  {
    name: "ca",
    value: "FILE",
    help: "CA to trust for https:// URLs (default: $CARILLON_CA, else tls.ca, else the runtime's)",
  },
  { name: "timeout", value: "TIME", help: "limit for each request, such as 500ms or 2s (default: 10s)" },
];

export interface Parsed {
  /** Null if there was no command, only flags. */
  readonly command: Command | null;
  /** The words after those of the command. */
  readonly operands: readonly string[];
  readonly flags: ReadonlyMap<string, string | boolean | readonly string[]>;
}

export function flagsOf(command: Command): readonly Flag[] {
  return [...(command.flags ?? []), ...(command.client ? clientFlags : []), ...commonFlags];
}

/**
 * Our verbs for those that users know from etcd, Redis, Consul, NATS and shells. Of several, the first one
 * that exists is suggested.
 */
const synonyms: Readonly<Record<string, readonly string[]>> = {
  set: ["put"],
  write: ["put", "append"],
  add: ["insert", "append"],
  incr: ["increment"],
  incrby: ["increment"],
  delete: ["del"],
  remove: ["del"],
  rm: ["del"],
  list: ["ls"],
  scan: ["ls"],
  keys: ["ls"],
  range: ["ls"],
  cat: ["get", "read"],
  show: ["get", "info"],
  push: ["append"],
  publish: ["send"],
  pub: ["send"],
  subscribe: ["listen"],
  sub: ["listen"],
  follow: ["tail", "watch"],
  truncate: ["trim"],
  undo: ["revert"],
  rollback: ["revert"],
  stat: ["info"],
  run: ["start"],
  server: ["start"],
  serve: ["start"],
  health: ["status"],
};

/** Throws UsageError. Operands are not checked if `--help` is among the flags. */
export function parseCommandLine(commands: readonly Command[], argv: readonly string[]): Parsed {
  const command = findCommand(commands, argv);
  if (command === null) {
    return { command, ...parseFlags(flagsAlone, argv, "carillon help") };
  }
  const called = `carillon ${command.words.join(" ")}`;
  const { operands, flags } = parseFlags(flagsOf(command), argv, `${called} --help`, command.insteadOf);
  // Commands that write local files are often wrapped, with defaults that later flags override.
  if (command.client && isDestructive(command)) checkUnambiguous(command, argv, `${called} --help`);
  const own = operands.slice(command.words.length);
  if (flags.get("help") !== true) checkOperands(command, own, called);
  return { command, operands: own, flags };
}

const destructiveFlags: readonly string[] = [
  "dry-run",
  "everything",
  "existing",
  "replace",
  "force",
  "drop",
  "lose",
];

function isDestructive({ flags = [] }: Command): boolean {
  return flags.some(({ name }) => destructiveFlags.includes(name));
}

/** The parser keeps only the last of several values. */
function checkUnambiguous(command: Command, argv: readonly string[], next: string): void {
  const { options } = splitArguments(flagsOf(command), argv);
  for (const { name, many } of command.flags ?? []) {
    const given = new Set(options.filter((option) => option.split("=")[0] === `--${name}`));
    if (!many && given.size > 1) {
      throw new UsageError(`Cannot use --${name} twice with different values: give one`, next);
    }
  }
}

/** Null if the line has no words, only flags. */
function findCommand(commands: readonly Command[], argv: readonly string[]): Command | null {
  const words = leadingWords(commands, argv);
  if (words.length === 0) return null;
  const fits = commands.filter((command) => command.words.every((word, index) => words[index] === word));
  const command = fits.sort((a, b) => b.words.length - a.words.length)[0];
  if (command !== undefined) return command;
  const family = commands.filter((candidate) =>
    candidate.words.length > 1 && candidate.words[0] === words[0]
  );
  if (family.length > 0) {
    const verbs = family.map((candidate) => candidate.words[1]!);
    if (words[1] === undefined) {
      throw new UsageError(
        `Cannot run "carillon ${words[0]}": it needs one of ${verbs.join(", ")}`,
        `carillon help ${words[0]}`,
      );
    }
    if (words[0] === "queue" && ["add", "append", "enqueue", "push", "put", "send"].includes(words[1])) {
      throw new UsageError(
        `Cannot run "carillon queue ${words[1]}": a job is a record of the queue's log, so append it there`,
        "carillon log append --help",
      );
    }
    const guess = verbFor(words[1], verbs);
    throw new UsageError(
      `Cannot run "carillon ${words[0]} ${words[1]}": "${words[0]}" has ${verbs.join(", ")}${asked(guess)}`,
      guess === null ? `carillon help ${words[0]}` : `carillon ${words[0]} ${guess} --help`,
    );
  }
  const guess = commandFor(words[0]!, commands);
  throw new UsageError(
    `Cannot run "carillon ${words[0]}": there is no such command${asked(guess)}`,
    guess === null ? "carillon help" : `carillon ${guess} --help`,
  );
}

/** Suggests the verb that has this name in another program, or else the closest spelling. */
function verbFor(word: string, verbs: readonly string[]): string | null {
  return synonyms[word.toLowerCase()]?.find((verb) => verbs.includes(verb)) ?? suggest(word, verbs);
}

/** A verb without its noun: `put` means `kv put`. The first command with that verb wins. */
function commandFor(word: string, commands: readonly Command[]): string | null {
  const verbs = [word.toLowerCase(), ...synonyms[word.toLowerCase()] ?? []];
  const meant = verbs.flatMap((verb) => commands.filter(({ words }) => words.at(-1) === verb))[0];
  return meant?.words.join(" ") ?? suggest(word, new Set(commands.map((candidate) => candidate.words[0]!)));
}

function asked(guess: string | null): string {
  return guess === null ? "" : `; did you mean "${guess}"?`;
}

/** The operands before `--`. The command is not known yet, so the flags of all commands apply. */
function leadingWords(commands: readonly Command[], argv: readonly string[]): readonly string[] {
  const flags = [...commands.flatMap(flagsOf), ...clientFlags];
  // A name that is both, such as --wait, is a switch only after the command's words.
  const valued = new Set(flags.filter(({ value }) => value !== undefined).map(({ name }) => name));
  return splitArguments(flags.filter(({ name, value }) => value !== undefined || !valued.has(name)), argv)
    .words;
}

interface Split {
  /** Each known flag as `--name` or `--name=value`, and unknown ones as they were typed. */
  readonly options: readonly string[];
  /** The operands before and after `--`. */
  readonly words: readonly string[];
  readonly literal: readonly string[];
}

/**
 * Separates flags from operands, so that `parseArgs` sees only forms whose meaning it documents. Left to itself, it would
 * take the record in `log append audit --create true` for the value of the switch, and `-cFILE` for five flags.
 */
export function splitArguments(flags: readonly Flag[], argv: readonly string[]): Split {
  const end = argv.includes("--") ? argv.indexOf("--") : argv.length;
  const rest = argv.slice(0, end);
  const options: string[] = [];
  const words: string[] = [];
  const isFlag = (word: string): boolean => word.startsWith("-") && word !== "-";
  const add = ({ name, value }: Flag, attached: string | undefined): void => {
    const takesNext = value !== undefined && rest.length > 0 && !isFlag(rest[0]!);
    const text = attached ?? (takesNext ? rest.shift()! : "");
    const isBare = value === undefined ? attached === undefined : text === "";
    options.push(isBare ? `--${name}` : `--${name}=${text}`);
  };
  const addShort = (word: string): void => {
    for (let at = 1; at < word.length; at++) {
      const flag = flags.find(({ short }) => short === word[at]);
      if (flag === undefined) return void options.push(word);
      const tail = word.slice(at + 1);
      if (tail.startsWith("=")) return add(flag, tail.slice(1));
      if (flag.value !== undefined) return add(flag, tail || undefined);
      add(flag, undefined);
    }
  };
  for (let word = rest.shift(); word !== undefined; word = rest.shift()) {
    if (!isFlag(word)) words.push(word);
    else if (!word.startsWith("--")) addShort(word);
    else {
      const [, name, attached] = /^--([^=]*)(?:=(.*))?$/s.exec(word)!;
      const flag = flags.find((one) => one.name === name || one.short === name);
      if (flag === undefined) options.push(word);
      else add(flag, attached);
    }
  }
  return { options, words, literal: argv.slice(end + 1) };
}

function parseFlags(
  flags: readonly Flag[],
  argv: readonly string[],
  next: string,
  insteadOf: Command["insteadOf"] = {},
): Omit<Parsed, "command"> {
  const { options, words, literal } = splitArguments(flags, argv);
  // The parser takes `--yes=no` and `--yes=` for yes.
  for (const { name, value } of flags) {
    const unclear = options.find((one) => one.startsWith(`--${name}=`) && !/=(true|1|yes|false)$/.test(one));
    if (value === undefined && unclear !== undefined) {
      throw new UsageError(`Cannot use ${unclear}: write --${name}, or leave it out`, next);
    }
  }
  const namesOf = (some: readonly Flag[]): string[] => some.map((flag) => flag.name);
  const raw: Record<string, unknown> = parseArgs([...options], {
    string: namesOf(flags.filter((flag) => flag.value !== undefined)),
    boolean: namesOf(flags.filter((flag) => flag.value === undefined)),
    collect: namesOf(flags.filter((flag) => flag.many)),
    // Known letters may precede an unknown one, as in `-rx`.
    alias: Object.fromEntries(flags.flatMap(({ name, short }) => short === undefined ? [] : [[name, short]])),
    unknown: (argument: string, key: string = argument): never => {
      const guess = suggest(key, namesOf(flags));
      const operand = /^-\d/.test(argument) ? " (to pass it as a value, put -- before it)" : "";
      const spelling = guess === null ? operand : `; did you mean --${guess}?`;
      const hint = Object.hasOwn(insteadOf, key) ? `; ${insteadOf[key]}` : spelling;
      throw new UsageError(`Cannot use ${argument.split("=")[0]}: there is no such flag${hint}`, next);
    },
  });
  const found = new Map<string, string | boolean | readonly string[]>();
  for (const flag of flags) {
    const value = flag.name.split(".").reduce<unknown>(
      (inner, part) => (inner as Record<string, unknown> | undefined)?.[part],
      raw,
    );
    if (value === undefined || value === false || (Array.isArray(value) && value.length === 0)) continue;
    if (
      flag.value !== undefined && !flag.maybeEmpty &&
      (value === "" || (Array.isArray(value) && value.includes("")))
    ) {
      throw new UsageError(`Cannot use --${flag.name}: it needs a value, ${flag.value}`, next);
    }
    found.set(flag.name, value as string | boolean | readonly string[]);
  }
  return { operands: [...words, ...literal], flags: found };
}

/** An unset shell variable expands to an empty operand. The commands check keys and prefixes themselves. */
const maybeEmpty: readonly string[] = ["KEY", "PREFIX", "VALUE", "RECORD", "WORD", "COMMAND"];

function checkOperands(command: Command, operands: readonly string[], called: string): void {
  const wanted = command.operands ?? [];
  const missing = wanted.find((operand, index) => !operand.optional && operands[index] === undefined);
  if (missing !== undefined) {
    throw new UsageError(`Cannot run "${called}": ${missing.name} is missing`, `${called} --help`);
  }
  const empty = wanted.find(({ name, many }, index) =>
    operands.slice(index, many ? undefined : index + 1).includes("") && !maybeEmpty.includes(name)
  );
  if (empty !== undefined) {
    throw new UsageError(`Cannot run "${called}": ${empty.name} is empty`, `${called} --help`);
  }
  const most = wanted.some((operand) => operand.many) ? Infinity : wanted.length;
  if (operands.length > most) {
    throw new UsageError(
      `Cannot run "${called}": "${
        operands[most]
      }" is one word too many (put quotes around a value with spaces)`,
      `${called} --help`,
    );
  }
}
