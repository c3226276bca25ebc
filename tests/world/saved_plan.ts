/**
 * A plan as JSON. Unlike a seed, it keeps its cluster, workloads, faults and orders when the code changes. Limits at their
 * defaults are omitted, and whatever a file lacks gets its default, so a new setting does not invalidate old plans.
 */
import { defaultLimits } from "../../core/limits.ts";
import { defaultCheckpointLimits } from "../../edge/storage/checkpoints/limits.ts";
import { didYouMean } from "../../edge/util/suggest.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import type { Fault } from "./fault.ts";
import { featureNames } from "./features/all.ts";
import type { Order } from "./orders.ts";
import { drawPlan, type Plan } from "./plan.ts";
import { workloadNames } from "./work/workload.ts";

type Fields = Readonly<Record<string, unknown>>;
/** The required fields of each kind. */
type Needs<Step extends { kind: string }> = { readonly [One in Step as One["kind"]]: readonly (keyof One)[] };

const defaults = {
  limits: defaultLimits,
  serviceLimits: defaultServiceLimits,
  checkpoints: defaultCheckpointLimits,
} as const;

const faultFields: Needs<Fault> = {
  "break": ["nodes"],
  "cut": ["shape", "target", "lastsMs"],
  "client-cut": ["shape", "target", "lastsMs"],
  "slow-path": ["from", "to", "byMs", "lastsMs"],
  "crash": ["how", "target", "downMs"],
  "black-out": ["downMs"],
  "pause": ["target", "lastsMs"],
  "clock-step": ["target", "byMs"],
  "slow-disk": ["target", "byMs", "lastsMs"],
  "full-disk": ["target", "lastsMs"],
  "failed-sync": ["target"],
  "failed-write": ["target"],
  "wipe": ["target", "downMs"],
  "flip": ["target", "bits", "downMs"],
  "outage": ["target", "downMs", "lastsMs"],
  "cut-tail": ["target", "downMs"],
  "spoil": ["target", "downMs"],
  "rot": ["target", "bits", "downMs"],
  "slow-replica": ["target", "choice", "lastsMs"],
  "at-mark": ["withinMs", "salt", "fault"],
  "at-step": ["victim", "step", "skips", "afterMs", "fault"],
  "handover": ["group", "to"],
};

const orderFields: Needs<Order> = {
  "move-keys": ["from", "to", "group"],
  "cancel-keys": ["from", "to", "group"],
  "move-logs": ["selection", "group"],
  "cancel-logs": ["selection", "group"],
  "learners": ["group", "learners"],
  "votes": ["group", "candidates"],
  "drain": ["node", "isDrained"],
  "retire": ["group"],
  "policy": ["region", "update"],
  "add-global": ["prefix"],
  "remove-global": ["prefix", "group"],
  "shuttle": ["from", "to", "groups"],
};

/** The fields that take one of a few words. */
const words: Readonly<Record<string, readonly string[]>> = {
  "durability": ["sync", "async", "memory"] satisfies Plan["durability"][],
  "link": ["h2", "udp", "auto"] satisfies Plan["link"][],
  "sealing": ["real", "cheap"] satisfies Plan["sealing"][],
  "permanentFault": ["none", "dead", "cut"] satisfies Plan["permanentFault"][],
  "fronts.token": ["none", "root", "scoped"] satisfies Plan["fronts"]["token"][],
  "how": ["power", "kill", "stop"],
};

/** A plain plan has none of these. */
const optional = [
  ...["founding", "visitors", "membership", "death", "edit", "sharding", "upgradedAt", "loss", "wipe"],
  ...["work.hastyMs", "disk.slowsOnlyJournalSyncs"],
];

/** One line for each field, fault and order. */
export function formatPlan(plan: Plan): string {
  const { seed, features, faults, orders, ...rest } = plan;
  const json = (value: unknown): string =>
    JSON.stringify(value, (_, one) => one === Infinity ? "Infinity" : one);
  const fields = Object.entries({ seed, features, faults, orders, ...rest }).map(([name, value]) => {
    const usual = (defaults as Fields)[name] as Fields | undefined;
    const own = usual && Object.fromEntries(Object.entries(value).filter(([key, one]) => one !== usual[key]));
    const steps = (value === faults || value === orders ? value as readonly object[] : []).map(json);
    return `  "${name}": ${steps.length > 0 ? `[\n    ${steps.join(",\n    ")}\n  ]` : json(own ?? value)}`;
  });
  return `{\n${fields.join(",\n")}\n}\n`;
}

/** Throws an error that names the mistake. It checks names and types, but not whether the parts fit together. */
export function parsePlan(text: string): Plan {
  const given = fieldsOf(JSON.parse(text, (_, value) => value === "Infinity" ? Infinity : value), "the plan");
  for (const name of ["seed", "features", "topology"]) check(name in given, `it has no "${name}"`);
  check(Number.isSafeInteger(given["seed"]), `"seed" must be a whole number`);
  const plain = drawPlan(given["seed"] as number, { only: [] });
  const plan = merged({ ...plain, ...defaults }, given, "") as unknown as Plan;
  for (const name of plan.features) checkName(name, featureNames, "feature");
  for (const name of Object.keys(plan.work.clients)) checkName(name, workloadNames, "workload");
  const nodes = plan.topology.nodes.map(({ id }) => id);
  plan.faults.forEach((fault, at) => checkStep(fault, `fault ${at + 1}`, faultFields, nodes));
  plan.orders.forEach((order, at) => checkStep(order, `order ${at + 1}`, orderFields, nodes));
  return plan;
}

/** These are taken whole. */
const opaque = ["topology", "eligible", "work.clients"];

function merged(usual: object, given: Fields, above: string): Fields {
  const entries = Object.entries(given).map(([name, value]): [string, unknown] => {
    const path = above + name;
    if (optional.includes(path)) return [name, value];
    checkName(path, [...Object.keys(usual).map((one) => above + one), ...optional], "field");
    const plain = (usual as Fields)[name];
    check(typeOf(value) === typeOf(plain), `"${path}" must be ${typeOf(plain)}, but is ${typeOf(value)}`);
    checkWord(path, value);
    const isNested = typeOf(plain) === "an object" && !opaque.includes(path);
    return [name, isNested ? merged(plain as object, value as Fields, `${path}.`) : value];
  });
  return { ...usual, ...Object.fromEntries(entries) };
}

function checkStep(
  value: unknown,
  what: string,
  kinds: Readonly<Record<string, readonly PropertyKey[]>>,
  nodes: readonly number[],
  common: readonly string[] = ["at"],
): void {
  const step = fieldsOf(value, what);
  checkName(step["kind"], Object.keys(kinds), `kind of ${what}`);
  for (const name of [...common, ...kinds[step["kind"] as string]!].map(String)) {
    check(name in step, `${what} has no "${name}"`);
    const isNumber = [step[name]].flat().every((one) => typeof one === "number");
    check(isNumber || !/^at$|Ms$/.test(name), `"${name}" of ${what} must be a number of milliseconds`);
    // Only a clock can go back.
    check(
      name === "byMs" || name === "target" || !(step[name] as number < 0) || !/^at$|Ms$/.test(name),
      `"${name}" of ${what} must not be negative`,
    );
    checkWord(name, step[name]);
  }
  const { target = 0, fault } = step;
  check(
    [-1, 0, ...nodes].includes(target as number),
    `"target" of ${what} must be 0 or one of ${nodes.join(", ")}`,
  );
  if (fault !== undefined) checkStep(fault, what, kinds, nodes, []);
}

function checkWord(path: string, value: unknown): void {
  const known = words[path];
  check(known?.includes(value as string) ?? true, `"${path}" must be one of ${known?.join(", ")}`);
}

function checkName(name: unknown, known: readonly string[], what: string): void {
  if (known.includes(name as string)) return;
  const advice = didYouMean(String(name), known) ||
    ". Correct it, or remove it if the simulator no longer has it";
  throw new Error(`${JSON.stringify(name)} is no ${what}${advice}`);
}

function fieldsOf(value: unknown, what: string): Fields {
  check(typeOf(value) === "an object", `${what} must be an object`);
  return value as Fields;
}

function typeOf(value: unknown): string {
  if (value === null || Array.isArray(value)) return value === null ? "null" : "a list";
  return typeof value === "object" ? "an object" : `a ${typeof value}`;
}

function check(holds: boolean, problem: string): void {
  if (!holds) throw new Error(problem);
}
