/**
 * The configuration for a new cluster, after nodes of `carillon.toml` were removed. They stay in that file while their cluster
 * runs, because the ids of nodes and the first groups follow from it. But a new cluster would wait for them forever.
 */
import { refuse } from "../../config/read.ts";
import { parseToml } from "../../config/toml.ts";
import { lines, section } from "../../config/toml_text.ts";
import { loadAsNode } from "./cluster.ts";
import type { ConfigFile } from "./files.ts";
import type { DeployNode } from "./platform.ts";
import { entriesIn, withoutEntries } from "./table_edits.ts";

export interface Refounding {
  readonly text: string;
  /** By removed node, the added one of its region that takes its entry, with its key and roles. */
  readonly successors: ReadonlyMap<string, string>;
}

/** `present`: the nodes of the deployment. Throws CarillonError `config` if they cannot have the file's groups. */
export function refounding(file: ConfigFile, present: readonly DeployNode[]): Refounding {
  const table = parseToml(file);
  const listed = entriesIn(table, "nodes");
  const isPresent = (name: string): boolean => present.some((node) => node.name === name);
  const successors = new Map<string, string>();
  if (listed.every(({ name }) => isPresent(name))) return { text: file.text, successors };
  const unused = new Set(present.filter(({ name }) => listed.every((one) => one.name !== name)));
  const nodes = listed.flatMap((entry): typeof listed => {
    if (isPresent(entry.name)) return [entry];
    const next = [...unused].find(({ region }) => region === (entry.region ?? "local"));
    if (next === undefined) return [];
    unused.delete(next);
    successors.set(entry.name, next.name);
    const { name, zone, host, link, http } = next;
    return [{ ...entry, name, zone, host, link, http }];
  });
  const groups = entriesIn(table, "groups").flatMap(({ name, ...group }) => {
    const roles = ["acceptors", "learners", "proposers", "ring"].filter((role) => role in group).map((
      role,
    ) => [
      role,
      [group[role] as string[]].flat().map((node) => successors.get(node) ?? node).filter(isPresent),
    ]);
    return ["", `[groups.${JSON.stringify(name)}]`, ...lines({ ...group, ...Object.fromEntries(roles) })];
  });
  const isEmptied = (name: string): boolean => nodes.every(({ region = "local" }) => region !== name);
  const rest = ["nodes", "groups"].reduce(
    (text, list) => withoutEntries(text, list, () => true),
    withoutEntries(file.text, "regions", isEmptied),
  );
  const text = [rest.trimEnd(), ...nodes.flatMap((node) => section("[[nodes]]", node)), ...groups, ""].join(
    "\n",
  );
  const action = `${file.path} for a new cluster: replace its removed nodes with present ones`;
  if (nodes.length === 0) refuse(action);
  try {
    loadAsNode({ ...file, text });
  } catch (error) {
    refuse(`${action}. ${(error as Error).message}`, error);
  }
  return { text, successors };
}
