/** Grants, compiled so that checking a need takes a few comparisons. */
import { type KeyRange, prefixEnd } from "../../services/machines/keys.ts";
import { textBinary } from "../../services/memory/text.ts";
import type { Grant } from "../security/credentials/record.ts";
import { governedKeys, touchesInternal } from "./internal_keys.ts";
import type { Need } from "./needs.ts";

export const adminGrants: readonly Grant[] = [{ kind: "cluster", rights: ["admin"] }];

type NamedGrant = Exclude<Grant, { readonly kind: "cluster" }>;

export class Rights {
  readonly grants: readonly Grant[];
  readonly isAdmin: boolean;
  /** Whether the calls are the etcd adapter's. */
  readonly atAdapter: boolean;
  /** Whether some grants are on internal entries, and do not hold because the calls are not the adapter's. */
  readonly needsAdapter: boolean;
  readonly #observes: boolean;
  readonly #readable: readonly KeyRange[];
  readonly #writable: readonly KeyRange[];
  readonly #historical: readonly KeyRange[];
  readonly #purgeable: readonly KeyRange[];
  readonly #erasable: readonly KeyRange[];
  readonly #placeable: readonly KeyRange[];
  readonly #locatable: readonly KeyRange[];

  constructor(grants: readonly Grant[], atAdapter = false) {
    this.atAdapter = atAdapter;
    this.grants = grants;
    const onCluster = grants.flatMap((grant) => grant.kind === "cluster" ? grant.rights : []);
    this.isAdmin = onCluster.includes("admin");
    this.#observes = onCluster.includes("observe");
    const onKeys = grants.filter((grant) => grant.kind === "keys");
    this.#locatable = rangesOf(onKeys);
    this.#historical = rangesOf(onKeys.filter(({ rights }) => rights.includes("history")));
    this.#purgeable = rangesOf(onKeys.filter(({ rights }) => rights.includes("purge")));
    this.#erasable = rangesOf(onKeys.filter(({ rights }) => rights.includes("erase")));
    this.#placeable = rangesOf(onKeys.filter(({ rights }) => rights.includes("place")));
    this.#readable = rangesOf(
      onKeys.filter(({ rights }) => rights.includes("read") || rights.includes("write")),
    );
    this.#writable = rangesOf(onKeys.filter(({ rights }) => rights.includes("write")));
    this.needsAdapter = !atAdapter && !this.isAdmin &&
      [this.#readable, this.#writable].some((ranges) =>
        ranges.some(touchesInternal) && !covers(ranges, governedKeys)
      );
  }

  /** The widest range around the key on which the caller has any right. */
  locatableAround(key: string): KeyRange | undefined {
    if (this.isAdmin) return { from: "", to: null };
    return this.#locatable.find(({ from, to }) => key >= from && (to === null || key < to));
  }

  allows(need: Need): boolean {
    if (this.isAdmin) return true;
    switch (need.resource) {
      case "keys": {
        if (need.right === "history") return covers(this.#historical, need);
        if (need.right === "purge") return covers(this.#purgeable, need);
        if (need.right === "erase") return covers(this.#erasable, need);
        if (need.right === "place") return covers(this.#placeable, need);
        if (need.right === "locate") return covers(this.#locatable, need);
        const ranges = need.right === "write" ? this.#writable : this.#readable;
        return covers(ranges, need) &&
          (!this.needsAdapter || !touchesInternal(need) || covers(ranges, governedKeys));
      }
      case "log":
        return this.grants.some((grant) =>
          grant.kind === "logs" && matches(grant, need.name) &&
          (grant.rights.includes(need.right) || need.right === "read" && grant.rights.includes("consume"))
        );
      case "catalog":
        // The list is filtered, and only `append` shows nothing in it.
        return this.grants.some((grant) =>
          grant.kind === "logs" && grant.rights.some((one) => one !== "append")
        );
      case "group":
        return this.grants.some((grant) =>
          grant.kind === "groups" && matches(grant, need.name) && grant.rights.includes(need.right)
        );
      case "cluster":
        return need.right === "observe" && this.#observes;
    }
  }
}

function matches(grant: NamedGrant, name: string): boolean {
  return grant.name === undefined ? name.startsWith(grant.prefix) : name === grant.name;
}

function covers(ranges: readonly KeyRange[], { from, to }: KeyRange): boolean {
  for (const range of ranges) {
    if (from >= range.from && (range.to === null || from < range.to && to !== null && to <= range.to)) {
      return true;
    }
  }
  return false;
}

/** Merges ranges that overlap or touch, so that a request may span several grants. */
function rangesOf(grants: readonly NamedGrant[]): readonly KeyRange[] {
  const ranges = grants.map((grant): KeyRange => {
    const from = textBinary(grant.name ?? grant.prefix);
    return { from, to: grant.name === undefined ? prefixEnd(from) : `${from}\0` };
  }).sort((a, b) => a.from < b.from ? -1 : 1);
  const merged: KeyRange[] = [];
  for (const range of ranges) {
    const last = merged.at(-1);
    if (last === undefined || last.to !== null && last.to < range.from) merged.push(range);
    else if (last.to !== null && (range.to === null || range.to > last.to)) {
      merged[merged.length - 1] = { from: last.from, to: range.to };
    }
  }
  return merged;
}
