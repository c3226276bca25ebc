/** Reads the layout in a deployment's files. */
import { CarillonError } from "../../../core/errors.ts";
import { readNodes, readRegions } from "../../config/tables.ts";
import { parseToml } from "../../config/toml.ts";
import { loadAsNode } from "../deploy/cluster.ts";
import { addedFile, configFile } from "../deploy/files.ts";
import { type FileLayout, layoutOf } from "../layout/layout.ts";

/** The texts of `carillon.toml` and `added.toml`. */
export interface LayoutTexts {
  readonly config: string;
  readonly added: string;
}

/** Null if the files are invalid. */
export function layoutIn(texts: LayoutTexts): FileLayout | null {
  return unlessInvalid(() => parseLayout(texts));
}

/** Whether two configuration files differ in `[regions]`, `[global]` or `[groups]`, and in no setting that a node reads at every start. */
export function differInPoliciesOnly(one: string, other: string): boolean {
  const [a, b] = [one, other].map((text) =>
    unlessInvalid(() => {
      const { regions, global, groups, cluster, ...rest } = parseToml({ path: configFile, text });
      const { id: _, ...settings } = (cluster ?? {}) as Record<string, unknown>;
      return { policies: JSON.stringify([regions, global, groups]), rest: JSON.stringify([settings, rest]) };
    })
  );
  return Boolean(a && b && a.rest === b.rest && a.policies !== b.policies);
}

function parseLayout({ config, added }: LayoutTexts): FileLayout {
  const { nodes = [], regions = [] } = parseToml({ path: addedFile, text: added });
  const { topology } = loadAsNode({ path: configFile, text: config });
  return layoutOf(topology, { nodes: readNodes(nodes), regions: readRegions(regions) });
}

function unlessInvalid<T>(parse: () => T): T | null {
  try {
    return parse();
  } catch (error) {
    if (error instanceof CarillonError) return null;
    throw error;
  }
}
