/**
 * What the configuration group records of the files, for nodes that were empty or down during an edit
 * (docs/design/placement.md#edited-files). Earlier releases ignore the entry.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { CallOptions, Kv, ReadOptions, Version } from "../../../services/api.ts";
import type { FormerRoles } from "../document/former_roles.ts";
import type { Owner } from "../document/layout.ts";
import type { Fence } from "./fences.ts";

export const layoutKey = "file-layout";
const format = 1;

export interface SharedLayout {
  /** The owners of the keys. The first also has the catalog of logs, unless that has moved. */
  readonly groups: readonly Owner[];
  /** They are those of an accepted edit, and not just of the first node that has started. */
  readonly isChecked: boolean;
  readonly formerRoles: FormerRoles;
  readonly fences?: readonly Fence[] | undefined;
  /** The groups are only inferred from writes, and apply only to the file with this digest. */
  readonly inferredFor?: string | undefined;
}

type Read = SharedLayout & { readonly version: Version };

export async function readLayout(kv: Kv, options: ReadOptions): Promise<Read | null> {
  const entry = await kv.get(layoutKey, options);
  if (entry === null) return null;
  const { format: found, groups, isChecked, formerRoles, fences, inferredFor } = entry.json() as
    & SharedLayout
    & {
      format: unknown;
    };
  if (found === format) {
    return { groups, isChecked, formerRoles, fences, inferredFor, version: entry.version };
  }
  throw new CarillonError(
    "config",
    `Cannot read the cluster's key ranges: they are of format ${found}, and this version reads format ${format}; upgrade this node`,
  );
}

/** Writes nothing if `base` is the same. Returns false if another node has replaced `base`. */
export async function writeLayout(
  kv: Kv,
  layout: SharedLayout,
  base: Read | null,
  options: CallOptions,
): Promise<boolean> {
  if (textOf(layout) === textOf(base ?? { groups: [], isChecked: false, formerRoles: {} })) return true;
  try {
    return (await kv.put(layoutKey, textOf(layout), { ...options, ifVersion: base?.version ?? null })).ok;
  } catch (error) {
    if (!(error instanceof CarillonError) || error.code !== "too-large" || layout.groups.length === 0) {
      throw error;
    }
    // A file may have more ranges than fit. Each node then has only its own record of them.
    return await writeLayout(kv, { ...layout, groups: [], isChecked: false }, base, options);
  }
}

function textOf({ groups, isChecked, formerRoles, fences, inferredFor }: SharedLayout): string {
  return JSON.stringify({
    format,
    groups,
    isChecked,
    formerRoles,
    ...fences?.length && { fences },
    inferredFor,
  });
}
