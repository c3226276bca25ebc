/** What a search runs: a simulator, and the flags that narrow its plans. */
import type { CommandLine } from "../harness/arguments.ts";
import { aims } from "../sim/aims.ts";
import { Prng } from "../sim/prng.ts";
import { choose, featureNames } from "../world/features/all.ts";
import { countExcuses, excuseNames } from "./excusing.ts";
import { npmRun } from "./source.ts";

export const simulators = ["world", "sim", "regions", "leases", "bank"] as const;
export type Simulator = typeof simulators[number];

/** Plain data, for worker processes. Each optional field is the flag of its name. */
export interface Target {
  readonly simulator: Simulator;
  readonly with?: readonly string[];
  readonly only?: readonly string[];
  readonly without?: readonly string[];
  readonly withdraw?: readonly string[];
  readonly seconds?: number;
  readonly long?: true;
  readonly link?: "h2" | "udp" | "auto";
  /** The file of `Task.plan`. */
  readonly plan?: string;
  readonly aim?: string;
  readonly apart?: true;
  readonly crossing?: true;
}

export const targetFlags = {
  lists: ["with", "only", "without", "withdraw"],
  values: ["seconds", "link", "aim"],
  flags: ["long", "apart", "crossing"],
} as const;

const flagsBySimulator: Readonly<Record<Simulator, readonly string[]>> = {
  world: ["with", "only", "without", "withdraw", "seconds", "long", "link"],
  sim: ["aim", "withdraw"],
  regions: ["apart", "crossing"],
  leases: [],
  bank: [],
};

export function readTarget(commandLine: CommandLine): Target {
  const [name, extra] = commandLine.words;
  const simulator = simulators.find((one) => one === name) ??
    commandLine.complain(`name a simulator first: ${simulators.join(", ")}`);
  if (extra !== undefined) {
    commandLine.complain(
      `${
        JSON.stringify(extra)
      } is not an option. With npm run, put -- before the options. Write lists without spaces`,
    );
  }
  if (simulator === "world" && commandLine.text("aim") !== null) {
    commandLine.complain("world has no --aim. Use --with and the features that --help lists");
  }
  const list = (flag: string): string[] | null => {
    const names = commandLine.someOf(flag, flag === "withdraw" ? excuseNames : featureNames);
    return names.length === 0 ? null : names;
  };
  const given = [
    ...targetFlags.lists.map((flag) => [flag, list(flag)] as const),
    ...targetFlags.flags.map((flag) => [flag, commandLine.has(flag) || null] as const),
    ["seconds", commandLine.whole("seconds")] as const,
    ["link", commandLine.oneOf("link", ["h2", "udp", "auto"])] as const,
    ["aim", commandLine.oneOf("aim", Object.keys(aims))] as const,
  ].filter(([, value]) => value !== null);
  for (const [flag] of given) {
    if (!flagsBySimulator[simulator].includes(flag)) commandLine.complain(`${simulator} has no --${flag}`);
  }
  const target: Target = { simulator, ...Object.fromEntries(given) };
  countExcuses(target.withdraw);
  try {
    // Whether features fit together does not depend on the seed.
    choose(new Prng(1), target);
  } catch (error) {
    commandLine.complain((error as Error).message.replace("Cannot draw a plan: ", ""));
  }
  return target;
}

export function hasTrace({ simulator }: Target): boolean {
  return simulator !== "regions" && simulator !== "leases";
}

/** The command that runs the target, with these further arguments. */
export function commandOf({ simulator, ...options }: Target, ...more: readonly string[]): string {
  const flags = Object.entries(options).map(([flag, value]) =>
    value === true ? `--${flag}` : `--${flag} ${flag === "plan" ? `"${value}"` : value}`
  );
  return [npmRun, simulator, "--", ...flags, ...more].join(" ");
}
