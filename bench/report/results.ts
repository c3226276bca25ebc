/** The output of a case. Results go to standard output and, with `--save`, to a file; progress goes to standard error. */
import { mkdirSync, writeFileSync } from "node:fs";
import { cpus } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { loopbackMtu } from "../systems/namespace.ts";
import { table } from "./table.ts";

type Row = readonly string[];

const tables: { readonly head: Row; readonly rows: readonly Row[] }[] = [];
const lines: string[] = [];
const details: Record<string, unknown> = {};

export function printTable(head: Row, rows: readonly Row[]): void {
  tables.push({ head, rows });
  console.log(`${table(head, rows)}\n`);
}

export function printLine(line: string): void {
  lines.push(line.trimEnd());
  console.log(line);
}

export function progress(line: string): void {
  process.stderr.write(`${line}\n`);
}

/** Adds unformatted data, such as the samples of every round, to the saved file. */
export function attach(fields: Readonly<Record<string, unknown>>): void {
  Object.assign(details, fields);
}

/** Describes the hardware and the runtime. */
export function machine(dataDirectory?: string): string {
  const all = cpus();
  const data = dataDirectory === undefined ? "" : `, data in ${dataDirectory}`;
  return `${all.length} × ${all[0]?.model ?? "unknown CPU"}, ${navigator.userAgent.replace("/", " ")}${data}`;
}

/** Saves on exit, because cases that miss a bound exit with 1 and their results matter most. */
export function saveOnExit(name: string, flags: Readonly<Record<string, unknown>>): void {
  process.on("exit", () => {
    if (tables.length + lines.length === 0) return;
    const directory = join(import.meta.dirname!, "..", "results");
    mkdirSync(directory, { recursive: true });
    const path = join(directory, `${name}-${new Date().toISOString().replaceAll(":", "")}.json`);
    const result = { case: name, flags, machine: machine(flags["dir"] as string | undefined), tables, lines };
    writeFileSync(path, JSON.stringify({ ...result, mtu: loopbackMtu(), ...details }, null, 2));
    progress(`saved ${path}`);
  });
}
