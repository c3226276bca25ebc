/** Reads numeric constants from the text of the source, because most of them are private to their modules. */
import { readFileSync } from "node:fs";
import { root } from "../deno.ts";

/** The text of each source file, by its path from the root. */
export type Sources = ReadonlyMap<string, string>;

/** The name of a constant, `object.field`, or a pattern whose first group captures the number. */
export type Name = string | RegExp;

export function readSources(): Sources {
  const paths = [...new Bun.Glob("{core,services,edge}/**/*.ts").scanSync(root)];
  return new Map(paths.map((path) => [path, readFileSync(root + path, "utf8")]));
}

/** The constants of the files whose paths begin with a prefix. A constant may move between these files. */
export class Constants {
  readonly #prefix: string;
  readonly #texts: readonly string[];

  constructor(sources: Sources, prefix: string) {
    this.#prefix = prefix;
    this.#texts = [...sources].filter(([path]) => path.startsWith(prefix)).map(([, text]) => text);
  }

  /** All definitions of the name must agree. */
  number(name: Name): number {
    const pattern = new RegExp(patternOf(name), "g");
    const matches = this.#texts.flatMap((text) => [...text.matchAll(pattern)]);
    const values = new Set(matches.map((match) => evaluate(match[1]!)));
    if (values.size !== 1) {
      throw new Error(`Cannot read the limit ${name} in "${this.#prefix}": it has ${values.size} values`);
    }
    return [...values][0]!;
  }

  count(name: Name): string {
    return formatCount(this.number(name));
  }

  bytes(name: Name): string {
    return formatBytes(this.number(name));
  }

  /** The constant is in milliseconds. */
  time(name: Name): string {
    return formatTime(this.number(name));
  }
}

export function formatCount(count: number): string {
  return count < 10_000 ? String(count) : count.toLocaleString("en-US").replaceAll(",", " ");
}

export function formatBytes(bytes: number): string {
  const unit = byteUnits.find(([size]) => bytes % size === 0);
  return unit === undefined ? `${formatCount(bytes)} bytes` : `${formatCount(bytes / unit[0])} ${unit[1]}`;
}

export function formatTime(ms: number): string {
  if (ms < 1_000) return `${ms} ms`;
  const [size, name] = timeUnits.find(([size]) => ms % size === 0) ?? [1_000, "s"];
  return `${formatCount(ms / size)} ${ms === size && size >= dayMs ? name.slice(0, -1) : name}`;
}

type Unit = readonly [size: number, name: string];

const dayMs = 86_400_000;
const byteUnits: readonly Unit[] = [[2 ** 30, "GiB"], [2 ** 20, "MiB"], [2 ** 10, "KiB"]];
const timeUnits: readonly Unit[] = [[365.25 * dayMs, "years"], [dayMs, "days"], [3_600_000, "h"], [
  60_000,
  "min",
]];

const arithmetic = String.raw`(\d[\d_ *<]*)`;

function patternOf(name: Name): string {
  if (name instanceof RegExp) return name.source;
  const [constant, field] = name.split(".");
  return field === undefined
    ? String.raw`\b${constant}(?:(?:: \w+)? =|:) ${arithmetic}[;,}]`
    : String.raw`const ${constant}\b[^=\n]*= \{[^}]*\b${field}: ${arithmetic}`;
}

/** Evaluates `1_000`, `7 * 24` or `64 << 20`. */
function evaluate(expression: string): number {
  const [product, shift = "0"] = expression.replaceAll("_", "").split("<<");
  return product!.split("*").reduce((result, factor) => result * Number(factor), 2 ** Number(shift));
}
