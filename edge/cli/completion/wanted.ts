/**
 * Determines what can follow an unfinished command line: words and flags from the table of commands, names from a
 * node, or file names.
 */
import { clientFlags, flagsAlone, flagsOf } from "../arguments.ts";
import type { Command, Flag } from "../command.ts";

export interface Candidate {
  /** The whole word. */
  readonly text: string;
  readonly help?: string;
}

export type Wanted =
  | { readonly kind: "words"; readonly candidates: readonly Candidate[] }
  | {
    readonly kind: "keys" | "logs" | "groups" | "regions";
    /** The part of the name typed so far. */
    readonly prefix: string;
    /** The text before the name within the word, such as `--key=`. */
    readonly before: string;
  }
  | { readonly kind: "files" };

/** The finished words of a line. */
export interface Typed {
  readonly command: Command | null;
  readonly operands: readonly string[];
  /** Flags by name. A switch has an empty value. */
  readonly flags: ReadonlyMap<string, string>;
  /** The last word is a flag that needs a value. */
  readonly open: Flag | null;
  /** `--` was given, so no more flags can follow. */
  readonly literal: boolean;
}

/**
 * What the placeholder of an operand or flag value stands for. `a|b` is a choice; all other placeholders are free
 * text or numbers and are not completed.
 */
export const placeholders: Readonly<Record<string, "keys" | "logs" | "groups" | "regions" | "files">> = {
  KEY: "keys",
  PREFIX: "keys",
  LOG: "logs",
  GROUP: "groups",
  GROUPS: "groups",
  REGION: "regions",
  FILE: "files",
  DIR: "files",
  PATH: "files",
};

export function typedOf(commands: readonly Command[], words: readonly string[]): Typed {
  // The command is not known yet, so the flags of all commands apply.
  const rough = read([...commands.flatMap(flagsOf), ...clientFlags], words);
  const command = commands
    .filter((candidate) => candidate.words.every((word, at) => rough.operands[at] === word))
    .sort((a, b) => b.words.length - a.words.length)[0];
  if (command === undefined) return { command: null, ...rough };
  const { operands, ...rest } = read(flagsOf(command), words);
  return { command, operands: operands.slice(command.words.length), ...rest };
}

function read(known: readonly Flag[], words: readonly string[]): Omit<Typed, "command"> {
  const operands: string[] = [];
  const flags = new Map<string, string>();
  let open: Flag | null = null;
  let literal = false;
  for (const word of words) {
    if (open !== null) {
      flags.set(open.name, word);
      open = null;
    } else if (word === "--" && !literal) literal = true;
    else if (literal || !isFlag(word)) operands.push(word);
    else {
      const [name, value] = split(word);
      // Of short flags in a row, only the last can take a value.
      const flag = known.find((flag) =>
        word.startsWith("--") ? flag.name === name : flag.short === name.at(-1)
      );
      if (flag === undefined) continue;
      flags.set(flag.name, value ?? "");
      if (value === undefined && flag.value !== undefined) open = flag;
    }
  }
  return { operands, flags, open, literal };
}

/** `last` is the word that is being typed. */
export function wantedAfter(commands: readonly Command[], typed: Typed, last: string): Wanted {
  const { command, operands, open } = typed;
  if (open !== null) return named(open.value!, last);
  const flags = command === null ? flagsAlone : flagsOf(command);
  if (!typed.literal && isFlag(last)) {
    const flag = flags.find(({ name }) => last.startsWith(`--${name}=`));
    if (flag?.value !== undefined) {
      const before = `--${flag.name}=`;
      return named(flag.value, last.slice(before.length), before);
    }
    return words(
      flags.filter((flag) => flag.many || !typed.flags.has(flag.name))
        .map((flag) => ({ text: `--${flag.name}`, help: flag.help })),
      last,
    );
  }
  if (command === null) return words(nextWords(commands, operands), last);
  const operand = command.operands?.[operands.length] ?? command.operands?.find(({ many }) => many);
  return operand === undefined ? nothing : named(operand.name, last);
}

const nothing: Wanted = { kind: "words", candidates: [] };

function named(placeholder: string, typed: string, before = ""): Wanted {
  const kind = placeholders[placeholder];
  if (kind === "files") return { kind };
  if (kind !== undefined) {
    // Of several groups, the last one is being typed.
    const from = placeholder === "GROUPS" ? typed.lastIndexOf(",") + 1 : 0;
    return { kind, prefix: typed.slice(from), before: before + typed.slice(0, from) };
  }
  const choices = placeholder.includes("|")
    ? placeholder.split("|").filter((choice) => !/^[A-Z]/.test(choice))
    : [];
  return words(choices.map((choice) => ({ text: before + choice })), before + typed);
}

function words(candidates: readonly Candidate[], typed: string): Wanted {
  return { kind: "words", candidates: candidates.filter(({ text }) => text.startsWith(typed)) };
}

/** The next words of commands that begin with these. `help` takes the words of a command too. */
function nextWords(commands: readonly Command[], before: readonly string[]): Candidate[] {
  if (before[0] === "help") return nextWords(commands, before.slice(1));
  const at = before.length;
  const found = new Map<string, Candidate>();
  for (const { words, summary } of commands) {
    const text = words[at];
    if (text === undefined || !before.every((word, index) => words[index] === word)) continue;
    const help = words.length === at + 1
      ? summary
      : [found.get(text)?.help, words[at + 1]].filter(Boolean).join(" · ");
    found.set(text, { text, help });
  }
  if (at === 0) found.set("help", { text: "help", help: "show help for a command, or list all commands" });
  return [...found.values()];
}

function isFlag(word: string): boolean {
  return /^-./.test(word);
}

/** `--name=value` as name and value; without `=`, the value is undefined. */
function split(word: string): [name: string, value: string | undefined] {
  const at = word.indexOf("=");
  const name = word.slice(0, at === -1 ? undefined : at).replace(/^--?/, "");
  return [name, at === -1 ? undefined : word.slice(at + 1)];
}
