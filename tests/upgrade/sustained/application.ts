/** Runs the programs of one release, and prints their `Outcomes`. An embedded node needs this process, since its budget covers all of it. */
import { deepStrictEqual } from "node:assert/strict";
import process from "node:process";
import type { NodeOptions } from "../../../mod.ts";
import { outcomesOf } from "./outcomes.ts";
import { programs, untilAdmitted } from "./programs.ts";

export interface Application {
  readonly version: keyof typeof programs;
  /** The path of a release's mod.ts. */
  readonly library: string;
  readonly target: string | NodeOptions;
  readonly prefix: string;
  /** The command level that the node must have. Unless `isHeld`, the upgrade is finished first. */
  readonly level: number;
  readonly isHeld: boolean;
  readonly isLong: boolean;
}

const { version, library, target, prefix, level, isHeld, isLong }: Application = JSON.parse(process.argv[2]!);
const { open }: typeof import("../../../mod.ts") = await import(library);
await using db = typeof target === "string" ? await open(target) : await open(target);
if (!isHeld) await untilAdmitted(() => db.admin.finishUpgrade());
const outcomes = await outcomesOf(programs[version], db, prefix, isLong);
deepStrictEqual((await db.status()).commandLevel, level);
console.log(JSON.stringify(outcomes));
