/** Runs one command line, and returns the exit code. */
import { CarillonError } from "../../core/errors.ts";
import { flagsOf, parseCommandLine } from "./arguments.ts";
import { Call, type Command, exits, UsageError } from "./command.ts";
import { commands } from "./commands.ts";
import { type Failure, failureOf, startOrConnect } from "./failure.ts";
import { commandHelp, familyHelp, overview } from "./help.ts";
import { Output } from "./io/output.ts";
import { ownSystem, type System } from "./system.ts";
import { version } from "../version.ts";
import { monthsTrouble } from "../../services/call/arguments/duration.ts";

type Environment = Readonly<Record<string, string | undefined>>;

/** Never throws: errors are printed to standard error. */
export async function run(
  argv: readonly string[],
  environment: Environment,
  system: System = ownSystem,
): Promise<number> {
  let output = new Output("text", "auto", environment, system);
  let words: readonly string[] = [];
  let given: readonly string[] = [];
  let target: readonly string[] = [];
  let own: readonly string[] = [];
  let usesDefaultUrl = false;
  try {
    const [first, ...rest] = argv;
    if (rest.length === 1 && ["--help", "-h"].includes(rest[0]!) && isFamily(first!)) {
      return await help(output, [first!], system);
    }
    const { command, operands, flags } = parseCommandLine([...commands, helpCommand], argv);
    output = outputOf(flags, environment, system);
    if (command === null) {
      if (flags.get("version") === true) await output.line(version);
      else await overview(output);
      return exits.fine;
    }
    words = command.words;
    given = operands;
    usesDefaultUrl = command.client === true && !flags.has("url") && !environment.CARILLON_URL;
    const typed = (name: string): string[] => {
      const value = flags.get(name);
      return typeof value === "string" ? [`--${name}`, value] : [];
    };
    target = ["url", "ca"].flatMap(typed);
    own = (command.flags ?? []).flatMap(({ name }) => typed(name));
    if (flags.get("help") === true) {
      await commandHelp(output, command);
      return exits.fine;
    }
    const call = new Call({ command, operands, flags, output, environment, system });
    for (const { name, value = "" } of flagsOf(command)) {
      const trouble = timePlaceholders.includes(value) ? monthsTrouble(flags.get(name)) : null;
      if (trouble !== null) call.fail(`--${name} ${trouble}`);
    }
    return await command.run(call);
  } catch (error) {
    let failure = failureOf(error, words, given, target, own);
    if (usesDefaultUrl && failure.next === startOrConnect) {
      const { exportOfListedNodes } = await import("./listed_nodes.ts");
      const next = await exportOfListedNodes(environment.CARILLON_CONFIG || "carillon.toml");
      if (next !== null) failure = { ...failure, next };
    }
    await output.note(`${output.paint("red", "✗", "stderr")} ${failure.message}`);
    await output.note(`  try: ${forCheckout(failure.next, environment)}`);
    // If the command line could not be parsed, its --json has not taken effect yet.
    if (output.format !== "text" || argv.includes("--json") || argv.includes("--ndjson")) {
      await output.line(JSON.stringify(failureDocument(error, failure)));
    }
    return failure.exit;
  }
}

/** Those of the flags that take a duration or an age. */
const timePlaceholders: readonly string[] = ["TIME", "AGE", "DURATION", "WHEN"];

/** The failure as JSON, for standard output. `outcome` reports whether a write may have been applied. */
function failureDocument(error: unknown, { exit, message, next }: Failure): Record<string, unknown> {
  const { code, outcome, retryable, facts } = error instanceof CarillonError ? error : {
    code: error instanceof UsageError ? "usage" : "internal",
    outcome: "none",
    retryable: false,
    facts: {},
  };
  return { error: { ...facts, code, message, outcome, retryable }, try: next, exit };
}

/** `carillon help`, which may have flags before and after it. */
const helpCommand: Command = {
  words: ["help"],
  summary: "show help for a command, or list all commands",
  operands: [{ name: "COMMAND", help: "such as kv, or kv put", optional: true, many: true }],
  examples: ["help", "help kv put"],
  run: ({ output, operands, system }) => help(output, operands, system),
};

/** Whether several commands start with this word, as with `kv`. */
function isFamily(word: string): boolean {
  return commands.some((command) => command.words.length > 1 && command.words[0] === word);
}

/** `carillon help`, `carillon help kv`, `carillon help kv put`. */
async function help(output: Output, words: readonly string[], system: System): Promise<number> {
  if (words.length === 0) {
    await overview(output);
    return exits.fine;
  }
  const exact = commands.find((command) => command.words.join(" ") === words.join(" "));
  const family = commands.filter((command) => command.words[0] === words[0]);
  if (exact !== undefined) await commandHelp(output, exact);
  else if (words.length === 1 && family.length > 0) await familyHelp(output, family);
  // Unknown command: the parser reports it, with a suggestion.
  else return await run([...words, "--help"], {}, system);
  return exits.fine;
}

function outputOf(flags: ReadonlyMap<string, unknown>, environment: Environment, system: System): Output {
  const colour = flags.get("color") ?? "auto";
  if (colour !== "auto" && colour !== "always" && colour !== "never") {
    throw new UsageError(
      `Cannot use --color: it must be auto, always or never, not "${colour}"`,
      "carillon help",
    );
  }
  const format = flags.get("ndjson") === true ? "ndjson" : flags.get("json") === true ? "json" : "text";
  return new Output(format, colour, environment, system);
}

/** A newcomer who has typed `npm start` or `npm run demo` has no `carillon` yet, and npm takes the flags before `--`. */
function forCheckout(next: string, { npm_package_name, npm_lifecycle_event = "" }: Environment): string {
  const isScript = npm_package_name === "@carillon/carillon" &&
    ["start", "demo"].includes(npm_lifecycle_event);
  return isScript ? next.replace(/^carillon /, "npm start -- ") : next;
}
