/** A policy as users write it: in a file, and as the flags of `regions add` and `regions set`. */
import type { RegionConfig } from "../document/config_view.ts";
import type { RegionInput } from "./input.ts";

export type Sharding = Pick<RegionInput, "shards" | "spares" | "together" | "replaceAfter" | "balance">;

type Fields = "survive" | "replicas" | "localReads" | Exclude<keyof Sharding, "shards">;

/** Omits the fields that are not set. */
export function shardingOf(policy: Partial<NonNullable<RegionConfig["policy"]>>): Sharding {
  const { shards, spares, together, replaceAfterMs: ms, balance } = policy;
  return {
    ...shards !== undefined && { shards },
    ...spares !== undefined && { spares },
    ...together !== undefined && { together },
    ...ms !== undefined &&
      { replaceAfter: ms === "never" ? ms : ms % 1_000 === 0 ? `${ms / 1_000}s` : `${ms}ms` },
    ...balance === false && { balance },
  };
}

/** Omits the fields that are not set. */
export function policyFlags(
  region: { readonly [Field in Fields]?: RegionInput[Field] | undefined } & {
    readonly shards?: string | number | undefined;
  },
): string[] {
  const { survive, replicas, localReads, shards, spares, together, replaceAfter, balance } = region;
  const values = {
    survive,
    replicas: replicas && [replicas].flat().join(),
    "local-reads": localReads,
    shards,
    spares,
    together,
    "replace-after": replaceAfter,
    balance: balance === false ? "off" : undefined,
  };
  return Object.entries(values).flatMap(([flag, value]) =>
    [value ?? []].flat().flatMap((one) => [`--${flag}`, `${one}`])
  );
}
