/** The fields of a policy that concern shards and repair, as users write them: in a file, or in a call. */
import { durationMsMax, formatDuration, parseDuration } from "../../../services/call/arguments/duration.ts";
import { quoted } from "../document/refusals.ts";
import type { RegionPolicy } from "../document/policy.ts";

export const shardsMax = 256;
export const sparesMax = 256;
export const togetherMax = 64;
const patternLengthMax = 256;
const replaceAfterMsMin = 1_000;

/** Omitted fields keep their values. `off`, 0, an empty list, `default` and true unset them. */
export interface ShardingInput {
  readonly shards?: "auto" | "off" | number | undefined;
  readonly spares?: number | undefined;
  readonly together?: readonly string[] | undefined;
  readonly replaceAfter?: string | undefined;
  readonly balance?: boolean | undefined;
}

type Sharding = Pick<RegionPolicy, "shards" | "spares" | "together" | "replaceAfterMs" | "balance">;

/** What each field must be. */
export const expected = {
  shards: `"auto", "off" or a whole number from 1 to ${shardsMax}`,
  spares: `a whole number from 0 to ${sparesMax}`,
  together:
    `a list of at most ${togetherMax} prefixes without commas, in which * stands for a whole segment, as in ["fra/tenant/*/"]`,
  replaceAfter: '"never", "default" or a duration of at least 1s with its unit, such as "10m"',
  balance: "true or false",
} as const;

export const isValid: Readonly<Record<keyof ShardingInput, (value: unknown) => boolean>> = {
  shards: (value) => value === "auto" || value === "off" || isWhole(value, 1, shardsMax),
  spares: (value) => isWhole(value, 0, sparesMax),
  together: (value) => Array.isArray(value) && value.length <= togetherMax && value.every(isPattern),
  replaceAfter: (value) =>
    value === "never" || value === "default" || typeof value === "string" && msOf(value) !== null,
  balance: (value) => typeof value === "boolean",
};

/** Returns the policy with the fields that are given. They must be valid. */
export function withSharding<Policy extends Sharding>(known: Policy, input: ShardingInput): Policy {
  const { shards: _, spares: _spares, together: _together, replaceAfterMs, balance: _balance, ...rest } =
    known;
  const { shards = known.shards ?? "off", together = known.together ?? [], replaceAfter } = input;
  const { spares = known.spares ?? 0, balance = known.balance ?? true } = input;
  const wait = replaceAfter === undefined
    ? replaceAfterMs
    : replaceAfter === "never"
    ? replaceAfter
    : msOf(replaceAfter) ?? undefined;
  const fields: Sharding = {
    ...shards !== "off" && { shards },
    ...shards === "auto" && spares > 0 && { spares },
    ...together.length > 0 && { together: [...new Set(together)].sort() },
    ...wait !== undefined && { replaceAfterMs: wait },
    ...!balance && { balance },
  };
  return { ...rest, ...fields } as unknown as Policy;
}

/** The flags that turn the fields of `before` into those of `policy`. */
export function shardingFlags(policy: Sharding, before: Sharding = {}): string[] {
  const old = flagsOf(before);
  return flagsOf(policy).filter((flag, index) => flag !== old[index]);
}

function flagsOf({ shards, spares = 0, together = [], replaceAfterMs, balance }: Sharding): string[] {
  const wait = typeof replaceAfterMs === "number" ? formatDuration(replaceAfterMs) : replaceAfterMs;
  return [
    `--shards ${shards ?? "off"}`,
    `--spares ${spares}`,
    `--together ${quoted(together.join())}`,
    `--replace-after ${wait ?? "default"}`,
    `--balance ${balance === false ? "off" : "on"}`,
  ];
}

/** A bare number is refused: it means seconds in a flag, and milliseconds in a file. */
function msOf(duration: string): number | null {
  const ms = Math.round(parseDuration(duration, null) ?? 0);
  return ms >= replaceAfterMsMin && ms <= durationMsMax ? ms : null;
}

function isWhole(value: unknown, min: number, max: number): boolean {
  return typeof value === "number" && Number.isInteger(value) && value >= min && value <= max;
}

/** Over HTTP, a list is separated by commas and its items are trimmed. */
function isPattern(value: unknown): boolean {
  return typeof value === "string" && value !== "" && value.length <= patternLengthMax &&
    value === value.trim() && !/[,\p{Surrogate}]/u.test(value) &&
    value.split("/").every((segment) => segment === "*" || !segment.includes("*"));
}
