/** Parses the arguments of a test command on every runtime. A usage error prints one line and exits with 2. */
import { parseArgs } from "node:util";
import { didYouMean } from "../../edge/util/suggest.ts";

declare const Deno: { readonly args: string[]; exit(code: number): never } | undefined;

export function exit(code: number): never {
  return typeof Deno === "undefined" ? process.exit(code) : Deno.exit(code);
}

export class CommandLine {
  readonly words: readonly string[];
  readonly #act: string;
  readonly #values: Readonly<Record<string, string | boolean | readonly (string | boolean)[] | undefined>>;

  /** `act` finishes "Cannot …". Options in `lists` may be given several times, or with commas. */
  constructor(
    act: string,
    names: {
      readonly values: readonly string[];
      readonly lists?: readonly string[];
      readonly flags: readonly string[];
    },
    args: readonly string[] = typeof Deno === "undefined" ? process.argv.slice(2) : Deno.args,
  ) {
    this.#act = act;
    const { values, lists = [], flags } = names;
    const options = Object.fromEntries([
      ...values.map((name) => [name, { type: "string" as const }] as const),
      ...lists.map((name) => [name, { type: "string" as const, multiple: true }] as const),
      ...flags.map((name) => [name, { type: "boolean" as const }] as const),
    ]);
    const known = Object.keys(options).map((name) => `--${name}`);
    const given = args.filter((word) => /^--?[a-z]/i.test(word)).map((word) => word.split("=")[0]!);
    for (const option of given) {
      if (known.includes(option)) continue;
      this.complain(`unknown option ${option}${didYouMean(option, known) || `. Use ${known.join(", ")}`}`);
    }
    if (given.length === 0 && typeof Deno === "undefined") {
      // Without `--`, npm passes options as variables, and a long run would begin with the defaults.
      const taken = Object.keys(options).find((name) =>
        process.env[`npm_config_${name.replaceAll("-", "_")}`]
      );
      if (taken !== undefined) {
        this.complain(`npm has taken an option as its own --${taken}. Put -- before the options`);
      }
    }
    try {
      const parsed = parseArgs({
        args: [...args],
        options,
        allowPositionals: true,
      });
      this.#values = parsed.values;
      this.words = parsed.positionals;
    } catch (error) {
      this.complain((error as Error).message);
    }
  }

  complain(what: string): never {
    console.error(`Cannot ${this.#act}: ${what}`);
    return exit(2);
  }

  has(name: string): boolean {
    return this.#values[name] === true;
  }

  text(name: string): string | null {
    const value = this.#values[name];
    return typeof value === "string" ? value : null;
  }

  whole(name: string): number | null {
    const text = this.text(name);
    if (text === null) return null;
    const value = text.trim() === "" ? NaN : Number(text);
    return Number.isSafeInteger(value) && value >= 0
      ? value
      : this.complain(`--${name} needs a whole number`);
  }

  oneOf<T extends string>(name: string, known: readonly T[]): T | null {
    const text = this.text(name);
    return text === null ? null : this.#known(name, text, known);
  }

  someOf<T extends string>(name: string, known: readonly T[]): T[] {
    const values = this.#values[name] ?? [];
    return (values as readonly string[]).flatMap((text) => text.replace(/,\s*$/, "").split(",")).map((text) =>
      this.#known(name, text.trim(), known)
    );
  }

  #known<T extends string>(name: string, text: string, known: readonly T[]): T {
    return known.find((one) => one === text) ??
      this.complain(
        `--${name} has no ${JSON.stringify(text)}${
          didYouMean(text, known) || `. Use one of ${known.join(", ")}`
        }`,
      );
  }
}

/** A random seed to begin with. */
export function anySeed(): number {
  return Math.floor(Math.random() * 1_000_000_000);
}

/** `12 events, 3 calls`. */
export function formatCounts(counts: Readonly<Record<string, number>>): string {
  return Object.entries(counts).map(([name, value]) => `${value} ${name}`).join(", ");
}
