/**
 * Command output. A terminal gets aligned columns with headings and colour; a file or pipe gets tab-separated columns
 * without headings; `--json` and `--ndjson` select JSON. Results go to standard output, everything else to standard
 * error. Control characters are escaped, except in results that go to a file or pipe.
 */
import { printable, printableLines } from "../../util/escape.ts";
import type { System } from "../system.ts";

export type Tone = "bold" | "dim" | "red" | "green" | "yellow" | "cyan";

const codes: Readonly<Record<Tone, readonly [number, number]>> = {
  bold: [1, 22],
  dim: [2, 22],
  red: [31, 39],
  green: [32, 39],
  yellow: [33, 39],
  cyan: [36, 39],
};

/** Stands for the start of a colour sequence until the text has been escaped. Stored data cannot predict it. */
const colourMark = `<${Math.random().toString(36).slice(2)}>`;

export type Format = "text" | "json" | "ndjson";

type Cell = string | number | null;

export class Output {
  readonly format: Format;
  /** The results are text, and go to a terminal. */
  readonly human: boolean;
  readonly #system: System;
  readonly #isTerminal: boolean;
  readonly #colours: { readonly stdout: boolean; readonly stderr: boolean };

  constructor(
    format: Format,
    colour: "auto" | "always" | "never",
    environment: Readonly<Record<string, string | undefined>>,
    system: System,
  ) {
    const wanted = (stream: "stdout" | "stderr"): boolean => {
      if (colour !== "auto") return colour === "always";
      if (environment.NO_COLOR) return false;
      if (environment.FORCE_COLOR) return environment.FORCE_COLOR !== "0";
      return system.isTerminal(stream) && environment.TERM !== "dumb";
    };
    this.#system = system;
    this.#isTerminal = system.isTerminal("stdout");
    this.format = format;
    this.human = format === "text" && this.#isTerminal;
    this.#colours = { stdout: wanted("stdout"), stderr: wanted("stderr") };
  }

  /** The result must be printed with `line` or `note`, or pass through `rendered`. */
  paint(tone: Tone, text: string, stream: "stdout" | "stderr" = "stdout"): string {
    if (!this.#colours[stream]) return text;
    const [on, off] = codes[tone];
    return `${colourMark}${on}m${text}${colourMark}${off}m`;
  }

  rendered(text: string, stream: "stdout" | "stderr" = "stdout"): string {
    const safe = stream === "stderr" || this.#isTerminal ? printableLines(text) : text;
    return this.#colours[stream] ? safe.replaceAll(colourMark, "\x1b[") : safe;
  }

  line(text: string = ""): Promise<void> {
    return this.#system.write("stdout", `${this.rendered(text)}\n`);
  }

  bytes(bytes: Uint8Array): Promise<void> {
    return this.#system.write(
      "stdout",
      this.#isTerminal ? printableLines(new TextDecoder().decode(bytes)) : bytes,
    );
  }

  /** Prints a line to standard error. */
  note(text: string): Promise<void> {
    return this.#system.write("stderr", `${this.rendered(text, "stderr")}\n`);
  }

  json(document: unknown): Promise<void> {
    return this.line(
      this.human || (this.format === "json" && this.#isTerminal)
        ? JSON.stringify(document, null, 2)
        : JSON.stringify(document),
    );
  }

  /** Prints a command's result as JSON, or else as this line. */
  result(document: unknown, text: string): Promise<void> {
    return this.format === "text" ? this.line(text) : this.json(document);
  }

  /** Prints an array, a line of JSON for each item, or a table. */
  async list<T>(
    items: readonly T[],
    headings: readonly string[],
    rowOf: (item: T) => readonly Cell[],
  ): Promise<void> {
    if (this.format === "text") await this.table(headings, items.map(rowOf));
    else for (const document of this.format === "json" ? [items] : items) await this.json(document);
  }

  /** A `null` cell is printed as a dash on a terminal, and is empty otherwise. */
  async table(
    headings: readonly string[],
    rows: readonly (readonly Cell[])[],
  ): Promise<void> {
    if (!this.human) {
      const lines = rows.map((row) => row.map((cell) => oneLine(cell ?? "")).join("\t"));
      return lines.length === 0 ? undefined : await this.line(lines.join("\n"));
    }
    const [heading, ...lines] = align(
      headings,
      rows.map((row) => row.map((cell) => printable(oneLine(cell ?? "-")))),
      this.#system.columns(),
    );
    await this.line([this.paint("dim", heading!), ...lines].join("\n"));
  }
}

/**
 * Returns the lines of a table, headings first. Each column is as wide as its widest cell, and lines are truncated to
 * the terminal's `width`.
 */
export function align(
  headings: readonly string[],
  rows: readonly (readonly string[])[],
  width: number,
): string[] {
  const widths = headings.map((heading, column) =>
    rows.reduce((widest, row) => Math.max(widest, (row[column] ?? "").length), heading.length)
  );
  const render = (cells: readonly string[]): string => {
    const text = cells.map((cell, column) =>
      column === cells.length - 1 ? cell : cell.padEnd(widths[column]! + 2)
    ).join("").trimEnd();
    return text.length > width ? `${text.slice(0, Math.max(1, width - 1))}…` : text;
  };
  return [headings, ...rows].map(render);
}

/** Replaces control characters, which would break the line or the columns. */
export function oneLine(cell: string | number): string {
  // deno-lint-ignore no-control-regex
  return String(cell).replace(/[\x00-\x1f\x7f]/g, (character) => character === "\n" ? "⏎" : " ");
}
