/** Stores the latest run of each experiment, with the conditions under which it was measured. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export interface Run {
  readonly date: string;
  readonly machine: string;
  readonly version: string;
  /** A hash of the executable or the source. */
  readonly build: string;
  /** Of loopback, in bytes. */
  readonly mtu: number;
  readonly quick: boolean;
  readonly scale: number;
  readonly rounds: number;
  /** The share of the machine that was in use before the experiment. */
  readonly busy: number;
  /** The share of CPU time that a hypervisor gave to other machines during the experiment. */
  readonly stolen: number;
  readonly seconds: number;
  readonly data: unknown;
}

/** Holds the runs and the charts, beside the page of the same name. */
export const folder = "experiments";

/** JSON writes both NaN, the missing figure, and Infinity as null, which arithmetic would take for zero. */
const infinity = "∞";

export function saveRun(out: string, name: string, run: Run): void {
  mkdirSync(join(out, folder), { recursive: true });
  const json = JSON.stringify(run, (_key, value) => value === Infinity ? infinity : value);
  writeFileSync(join(out, folder, `${name}.json`), `${json}\n`);
}

export function loadRun(out: string, name: string): Run | null {
  const path = join(out, folder, `${name}.json`);
  if (!existsSync(path)) return null;
  return JSON.parse(
    readFileSync(path, "utf8"),
    (_key, value) => value === infinity ? Infinity : value ?? NaN,
  );
}

/** What must be equal for an interrupted evaluation to continue. */
export type Form = Pick<Run, "machine" | "build" | "quick" | "scale" | "rounds">;
