/** Writes the report of one run, and its plan. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Plan } from "../world/plan.ts";
import type { Section } from "../world/report/sections.ts";
import { formatPlan } from "../world/saved_plan.ts";
import { markPlaces } from "./marks.ts";
import { checkout, currentCommit } from "./source.ts";
import { planOf } from "./task.ts";
import type { Result } from "./workers.ts";

const folder = join(checkout, ".checks/reports");

/** Returns the path. `replay` is the command that gives the same run. */
export function writeReport(result: Result, name: string, replay: string): string {
  const { task, failure, counts, sections = [] } = result;
  const places = markPlaces();
  const marks = Object.keys(counts).flatMap((count) => /^marks: (.*)/.exec(count)?.[1] ?? []);
  const all: readonly Section[] = [
    ["Result", [
      failure === null ? "No violation." : `The check "${failure.check}" fails: ${failure.message}`,
      ...failure?.stack.split("\n").filter((line) => /^\s+at /.test(line)) ?? [],
      `At commit ${currentCommit()}: ${replay}`,
    ]],
    ...task.target.simulator === "world" ? [["Plan", [formatPlan(planOf(task)).trimEnd()]] as const] : [],
    ...sections.slice(0, -1),
    ["Counts", Object.entries(counts).map(([what, count]) => `${what}: ${count}`).sort()],
    ["Places of the marks", marks.sort().map((mark) => `${mark}: ${places.get(mark)?.join(", ")}`)],
    ...sections.slice(-1),
  ];
  const bodies = all.map(([title, lines]) => [`## ${title}`, "", ...lines, ""].join("\n"));
  let line = bodies.length + 2;
  const contents = bodies.map((body, at) => {
    const entry = `line ${String(line).padStart(5)}  ${all[at]![0]}`;
    line += body.split("\n").length;
    return entry;
  });
  return write(`${name}.txt`, [...contents, "", ...bodies].join("\n"));
}

/** The same seed draws another plan after a change of the code or the flags, which must not replace the saved one. */
export function freeName(stem: string, plan: Plan | null): string {
  for (let turn = 1;; turn++) {
    const name = turn === 1 ? stem : `${stem}.${turn}`;
    const file = join(folder, `${name}.json`);
    if (!existsSync(file) || plan !== null && readFileSync(file, "utf8") === formatPlan(plan)) return name;
  }
}

export function writePlan(plan: Plan, name: string): string {
  return write(`${name}.json`, formatPlan(plan));
}

function write(name: string, text: string): string {
  const file = join(folder, name);
  mkdirSync(folder, { recursive: true });
  writeFileSync(file, text);
  return file;
}
