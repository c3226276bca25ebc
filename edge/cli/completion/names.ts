/** Fetches the names of keys, logs, groups and regions from a node, for completion. */
import type { Carillon } from "../../../services/api.ts";

/** A slower completion is useless. */
const timeoutMs = 500;
const keysMax = 100;

export async function namesOf(
  carillon: Carillon,
  kind: "keys" | "logs" | "groups" | "regions",
  prefix: string,
): Promise<string[]> {
  switch (kind) {
    case "keys":
      return await keys(carillon, prefix);
    case "logs":
      return beginning(prefix, await carillon.logs({ consistency: "local", timeoutMs }));
    case "groups":
      return beginning(prefix, (await carillon.status({ timeoutMs })).groups);
    case "regions": {
      const { nodes } = await carillon.status({ timeoutMs });
      return [...new Set(nodes.map(({ region }) => region))].filter((region) => region.startsWith(prefix));
    }
  }
}

/**
 * Returns the first keys and the very last one. A shell inserts the common prefix of all candidates, which is the
 * same for these as for the whole range.
 */
async function keys({ kv }: Carillon, prefix: string): Promise<string[]> {
  const range = { prefix, keysOnly: true, consistency: "local", timeoutMs } as const;
  const [first, last] = await Promise.all([
    kv.scan({ ...range, limit: keysMax }),
    kv.scan({ ...range, limit: 1, reverse: true }),
  ]);
  return [...new Set([...first.entries, ...last.entries].map(({ key }) => key))];
}

function beginning(prefix: string, items: readonly { readonly name: string }[]): string[] {
  return items.map(({ name }) => name).filter((name) => name.startsWith(prefix));
}
