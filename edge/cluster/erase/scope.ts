/** Which prefixes `erase` accepts, and what the configuration says about one. No refusal names another tenant. */
import { indexFrom, overlapsAny, ownerOf } from "../../../core/key_ranges.ts";
import { errorFrom, type Parts } from "../../../core/reasons.ts";
import { areShards } from "../../../services/erasure/residency.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import { parseBound } from "../../../services/machines/keys.ts";
import { etcdKeys, keysPrefix } from "../../../services/machines/kv/etcd_layout.ts";
import type { ClusterDocument } from "../document/document.ts";
import { defaultPrefix, isGlobal } from "../document/policy.ts";
import { prefixRange } from "../document/prefixes.ts";
import { quote, quoted } from "../document/refusals.ts";
import { jobKeys } from "./jobs.ts";

/** What the adapters put before an application's keys. A whole Deno KV database may be one tenant's. */
const adapterPrefix = /^(etcd\/keys\/|deno\/[^/]+\/(?=.))/s;

export function checkPrefix(prefix: string): void {
  parseBound(prefix, defaultServiceLimits.keyBytesMax - jobKeys.from.length);
  if (prefix.endsWith("*")) refuseWildcard(prefix);
  if (namesIn(prefix).at(-1) !== "") {
    refuse(prefix, {
      kind: "no-separator",
      text: `the prefix does not end with "/" or ":", so it also covers names such as ${
        quote(`${prefix}2/…`)
      }`,
      next: eraseCommand(`${prefix}/`, "--dry-run"),
    });
  }
  // Leases govern the keys of all clients, and the revision must survive.
  if (prefix.startsWith(etcdKeys.from) && !prefix.startsWith(keysPrefix)) {
    const text = `it has the state of the etcd adapter, whose clients' keys begin with ${quote(keysPrefix)}`;
    refuse(prefix, { kind: "etcd-keys", text });
  }
}

/** Grants and quotas have patterns. Taken literally, one would report success and erase nothing. */
export function refuseWildcard(prefix: string): never {
  refuse(prefix, { kind: "invalid-value", text: 'a prefix is no pattern, so write it without "*"' });
}

/** Refuses a prefix that may cover several tenants. `quotas`: the patterns of the quota rules. */
export function checkOneTenant(document: ClusterDocument, quotas: readonly string[], prefix: string): void {
  const why = signOfSeveral(document, quotas, prefix);
  if (why === null) return;
  refuse(prefix, {
    kind: "several-tenants",
    text: `it may cover several tenants, since ${why}`,
    remark: ". Nothing was erased. To erase all that it covers, give severalTenants or --several-tenants",
    next: eraseCommand(prefix, "--several-tenants --dry-run"),
  });
}

export function hasGlobalData(document: ClusterDocument, prefix: string): boolean {
  const global = globalGroupOf(document);
  return document.groups.some(({ id, keys }) => id === global && overlapsAny(keys, prefixRange(prefix)));
}

/** The group of the keys around a prefix. Null for a region's own prefix, which must stay with it. */
export function surroundingGroup(document: ClusterDocument, prefix: string): string | null {
  if (document.regions?.some(({ name }) => defaultPrefix(name) === prefix)) return null;
  const groups = document.groups.filter(({ id }) => id !== globalGroupOf(document));
  const owner = ownerOf(groups, prefixRange(prefix).to!) ??
    groups.find(({ keys }) => keys[indexFrom(keys, prefix) - 1]?.to === prefix);
  return owner?.name ?? null;
}

function signOfSeveral(document: ClusterDocument, quotas: readonly string[], prefix: string): string | null {
  const { regions = [], placedPrefixes = [], groups } = document;
  const together = regions.flatMap((policy) => policy.together ?? []);
  const patterns = [...quotas, ...together].filter((one) => one.includes("*"));
  if (patterns.some((one) => restOf(one, prefix)?.includes("*"))) {
    return "a quota or a rule for shards applies to each name below it";
  }
  const isLonger = (one: string): boolean => one !== prefix && one.startsWith(prefix);
  if (quotas.some(isLonger)) return "longer prefixes have a quota of their own";
  const region = regions.map(({ name }) => defaultPrefix(name)).find((one) => prefix.startsWith(one)) ?? "";
  // A rule that matches every top-level prefix may be meant for applications or regions, so it proves nothing here.
  const names = namesIn(prefix.slice(region.length).replace(adapterPrefix, "")).filter(Boolean);
  if (names.length < 2) return "it is a top-level prefix";
  // An operator's rule names it as one tenant, whatever that tenant has placed.
  if (patterns.some((one) => /[^*/]/.test(one) && restOf(one, prefix) === "")) return null;
  if (placedPrefixes.some(isLonger)) return "longer prefixes have a placement of their own";
  const [first, ...others] = groups.filter(({ id, keys }) =>
    id !== globalGroupOf(document) && overlapsAny(keys, prefixRange(prefix))
  );
  return others.some(({ id }) => !areShards(document, first!.id, id)) ? "its keys have several homes" : null;
}

/** A zero byte ends a part of a Deno KV key. Beside other separators, a dot is part of a name, as in `site/acme.com/`. */
function namesIn(prefix: string): string[] {
  const names = prefix.split(/[/:\0]/);
  return names.length > 1 ? names : prefix.split(".");
}

/** What is left of a pattern whose first segments match the prefix; null if they do not. */
function restOf(pattern: string, prefix: string): string | null {
  const segmentsOf = (text: string): string[] => text.match(/[^/]*\/|[^/]+/g) ?? [];
  const [wanted, given] = [segmentsOf(pattern.endsWith("*") ? `${pattern}/` : pattern), segmentsOf(prefix)];
  const matches = given.every((segment, at) => {
    const [head, tail] = wanted[at]?.split("*") ?? [];
    return tail === undefined ? head === segment : segment.startsWith(head!) && segment.endsWith(tail);
  });
  return matches ? wanted.slice(given.length).join("") : null;
}

function globalGroupOf({ regions }: ClusterDocument): number | undefined {
  return regions?.find(isGlobal)?.group;
}

/** A shell cannot pass a zero byte. */
function eraseCommand(prefix: string, flags: string): string | undefined {
  if (prefix.includes("\0")) return undefined;
  return `carillon erase ${
    prefix.startsWith("-") ? `${flags} -- ${quoted(prefix)}` : `${quoted(prefix)} ${flags}`
  }`;
}

function refuse(prefix: string, parts: Parts): never {
  throw errorFrom("bad-request", {
    action: `erase ${quote(prefix)}`,
    remark: ". Nothing was erased",
    ...parts,
  });
}
