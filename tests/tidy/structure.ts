/** Rules about the product's import graph. */
import { dirname } from "node:path/posix";
import { eachSource, lineAt, type Source, type Tree, type Violation } from "./sources.ts";

const isProduct = ({ path }: Source): boolean => /^(core|services|edge)\//.test(path);

/** The folders of edge/, from the bottom up. A file directly in edge/ belongs to the layer of its name. */
export const edgeLayers: readonly string[] = [
  ...["version", "util", "runtime", "codec", "formats", "requests", "network", "cluster", "security"],
  ...["health", "storage", "admin", "backups", "config", "library", "access", "client", "mirror"],
  ...["state_machine", "sqlite", "console", "protocols", "mount", "node_keys", "node", "open", "cli", "main"],
];

export const edgeLayerOf = (path: string): string | undefined => /^edge\/(\w+)/.exec(path)?.[1];

/** No layer imports one above it, not even a type or with `import()`. */
export function edgeOrder({ sources }: Tree): Violation[] {
  return sources.flatMap(({ path, imports }) => {
    const own = edgeLayers.indexOf(edgeLayerOf(path) ?? "");
    return imports.flatMap(({ target, line }) => {
      const other = edgeLayers.indexOf(edgeLayerOf(target) ?? "");
      if (own === -1 || other <= own) return [];
      return {
        path,
        line,
        sentence: `Cannot import edge/${edgeLayers[other]}: it is above edge/${edgeLayers[own]}`,
      };
    });
  });
}

/** The services that serve one group, on this node. */
const oneGroup = /^services\/(kv\/|log\/|log\.ts|txn\/)/;

/** The modules that choose a node, or call one. redirects.ts only has the errors with which a group refuses a call. */
const routing = /^services\/(dispatch\/|move\/|call\/(peers\/(?!redirects)|ordering\/order_at|reads\/facts))/;

/** They neither ask whether a group is on this node, nor call a peer. */
export function localServices({ sources }: Tree): Violation[] {
  return eachSource(sources, ({ path, text, code, imports }, complain) => {
    if (!oneGroup.test(path)) return;
    const advice = "services/dispatch decides where a call runs; move this there, or use `context.anywhere`";
    for (const { target, line } of imports) {
      if (routing.test(target)) complain(line, `Cannot import ${target} here: ${advice}`);
    }
    for (const match of code.matchAll(/\b(peers|learns|followingRedirects)\b/g)) {
      complain(lineAt(text, match.index), `Cannot use ${match[0]} here: ${advice}`);
    }
  });
}

/** In a cycle, the order in which modules are initialized depends on the entry point. Types and `import()` do not count. */
export function importCycles({ sources }: Tree): Violation[] {
  const byPath = new Map(sources.filter(isProduct).map((source) => [source.path, source]));
  const violations: Violation[] = [];
  const visited = new Set<string>();
  const stack: string[] = [];
  const visit = (path: string): void => {
    if (visited.has(path)) return;
    visited.add(path);
    stack.push(path);
    for (const { target, line, isEager } of byPath.get(path)?.imports ?? []) {
      if (!isEager) continue;
      if (!stack.includes(target)) visit(target);
      else {
        const cycle = [...stack.slice(stack.indexOf(target)), target].join(" > ");
        violations.push({ path, line, sentence: `Cannot import in a cycle: ${cycle}` });
      }
    }
    stack.pop();
  };
  for (const path of byPath.keys()) visit(path);
  return violations;
}

/** Of two folders, at most one imports the other, types included. A folder and its subfolders may import each other. */
export function mutualFolders({ sources }: Tree): Violation[] {
  const imports = sources.filter(isProduct).flatMap(({ path, imports }) =>
    imports.filter(({ specifier }) => specifier.startsWith(".")).map(({ target, line }) => ({
      path,
      line,
      from: `${dirname(path)}/`,
      to: `${dirname(target)}/`,
    }))
  ).filter(({ from, to }) => !from.startsWith(to) && !to.startsWith(from));
  const byDirection = Map.groupBy(imports, ({ from, to }) => `${from} ${to}`);
  return imports.flatMap(({ path, line, from, to }) => {
    const [forward, back] = [byDirection.get(`${from} ${to}`)!, byDirection.get(`${to} ${from}`)];
    // The direction with fewer imports is probably the wrong one.
    if (back === undefined || forward.length > back.length) return [];
    return { path, line, sentence: `Cannot import ${to} in ${from}: ${back[0]!.path} imports the other way` };
  });
}
