/** Applies the operator's edits of `[regions]`, `[global]` and `[groups]` by commands, since running nodes do not read those tables. */
import { errorFrom } from "../../../core/reasons.ts";
import { printable } from "../../util/escape.ts";
import type { DeployNode } from "../deploy/platform.ts";
import { driftOf, type Edit, editsOf, type Obstacle } from "../layout/edits.ts";
import type { FileLayout } from "../layout/layout.ts";
import { carryOut, preview } from "./cluster_change.ts";
import { type Rollout, rolloutLine } from "./rollout.ts";
import { type Survey, troubleOf } from "./survey.ts";
import { quote } from "./workspace.ts";

const reasons: Readonly<Record<Obstacle, string>> = {
  "fixed": "a running cluster cannot change it",
  "new-node": 'a running cluster gets further nodes from "carillon rollout up --add"',
  "unclaimed": "a rollout moves data only to a region whose table names it",
  "deletion": "a rollout removes nothing because its table is missing",
};

/** Throws if an edit would undo a runtime change. */
export function checkEdits(rollout: Rollout, found: Survey): void {
  refuseConflicts(rollout, outstanding(rollout, found), "No node was changed");
}

/**
 * Precedes all restarts. A standalone node and a cluster of 0.5.0 may not store their configuration, and would then read the edited
 * tables. Returns whether it has applied edits, which stores the configuration.
 */
export async function applyFirstEdits(rollout: Rollout, found: Survey): Promise<boolean> {
  const { config, seen, responding: [via] } = found;
  if (config?.version !== 0 || via === undefined || troubleOf(seen.get(via.name)) !== null) return false;
  const edits = outstanding(rollout, found);
  const refuse = ({ differences }: Edit, text: string, next?: string): never => {
    const remark = ". No node was changed. Roll out without the edit first";
    throw errorFrom("check-failed", {
      action: `apply the edit of ${differences[0]!.key}`,
      text,
      remark,
      next,
    });
  };
  const hiding = edits.find(({ obstacle }) => obstacle === "unclaimed");
  if (hiding !== undefined) refuse(hiding, "the nodes would not find the keys", lineOf(rollout, hiding));
  const due = edits.filter(({ obstacle }) => obstacle === undefined);
  const away = config.nodes.find(({ name }) => seen.get(name)?.kind !== "responds")?.name;
  if (due.length > 0 && away !== undefined) {
    refuse(due[0]!, `${away} ${troubleOf(seen.get(away))}, and could not start with the edited file`);
  }
  await apply(rollout, due, via);
  return due.length > 0;
}

/**
 * Follows the restarts and invitations, because a policy may need the new release, the new nodes, or a quorum. Returns the
 * edits that are not in effect. `remind` gets the lines that every rollout repeats.
 */
export async function applyEdits(
  rollout: Rollout,
  first: Survey,
  remind: Rollout["say"] = rollout.say,
): Promise<readonly string[]> {
  const layouts = rollout.ledger.layouts?.();
  if (!layouts) return [];
  const { before, file, attempted, ignored } = layouts;
  const found = layouts.isEdited ? await rollout.look() : first;
  const { config } = found;
  const edits = outstanding(rollout, found);
  if (config === null || config.version === 0 && edits.length > 0) return [];
  refuseConflicts(rollout, edits, "The edit was not applied");
  for (const drift of driftOf(before, file, config)) {
    const values = drift.differences.map(({ key, file, cluster }) =>
      `${key} = ${cluster} (the file has ${file})`
    );
    remind(
      printable(`keeping the cluster's ${values.join(", ")}. To use the file's: ${lineOf(rollout, drift)}`),
    );
  }
  await apply(rollout, edits.filter(({ obstacle }) => obstacle === undefined), found.responding[0]!);

  const since = (earlier: FileLayout | null): Edit[] =>
    earlier === null
      ? []
      : editsOf(earlier, file, config).filter((edit) => !keysOf(edits).includes(edit.differences[0]!.key));
  const blocked = [...edits, ...since(ignored)].filter(({ obstacle }) => obstacle !== undefined);
  // The operator may have made the same change by hand, so it is not undone.
  const left = [...blocked, ...since(attempted)];
  for (const edit of left) {
    const { obstacle, commands, differences } = edit;
    const reason = obstacle ? reasons[obstacle] : "an unfinished rollout may have applied the earlier edit";
    const remedy = commands.length === 0 ? "" : `. To apply it: ${lineOf(rollout, edit)}`;
    const say = blocked.includes(edit) ? remind : rollout.say;
    say(
      printable(`warning: an edit is not applied, because ${reason}: ${valuesOf(differences)}${remedy}`),
    );
  }
  await rollout.ledger.markApplied?.(rollout, blocked.length > 0);
  return keysOf(left);
}

/** For rollouts with another purpose. They leave the edits to the next `up`, and return them. */
export async function deferEdits(rollout: Rollout): Promise<readonly string[]> {
  const layouts = rollout.ledger.layouts?.();
  if (!layouts?.isEdited) return [];
  const found = await rollout.look();
  const keys = keysOf(outstanding(rollout, found));
  if (keys.length > 0) {
    rollout.say(
      printable(`warning: the edit of ${keys.join(", ")} waits for: ${rolloutLine(rollout.records, "up")}`),
    );
  } else if (found.config !== null) await rollout.ledger.markApplied?.(rollout, layouts.ignored !== null);
  return keys;
}

/**
 * `policies`: the node runs on the directory's files, except for tables that it ignores because the configuration `isStored`.
 * Leaving them out of the digest of files would be simpler, but would change the digests that rollouts have recorded.
 */
export async function lagOf(
  { driver, ledger }: Rollout,
  node: DeployNode,
  isStored: boolean,
): Promise<"none" | "policies" | "files"> {
  if (!ledger.isAltered(node) && await driver.isCurrent(node)) return "none";
  for (const config of isStored ? ledger.equivalentConfigs?.(node) ?? [] : []) {
    if (await driver.isCurrent(node, config)) return "policies";
  }
  return "files";
}

function outstanding({ ledger }: Rollout, { config }: Survey): readonly Edit[] {
  const layouts = ledger.layouts?.();
  return !layouts?.isEdited || config === null ? [] : editsOf(layouts.before, layouts.file, config);
}

async function apply(rollout: Rollout, edits: readonly Edit[], via: DeployNode): Promise<void> {
  for (const { differences, commands } of edits) {
    const what = printable(
      differences.map(({ key, cluster, file }) => `${key} from ${cluster} to ${file}`).join(", "),
    );
    rollout.begins(`changing ${what}`, `change ${what}`);
    for (const words of commands) {
      // In a dry run, a later command may lack what an earlier one would have added.
      const isIndependent = words === edits[0]!.commands[0] || words[0] === "regions";
      if (isIndependent || !rollout.isDryRun) await preview(rollout, words, via);
      if (!rollout.isDryRun) await carryOut(rollout, words, via);
    }
  }
}

function refuseConflicts(rollout: Rollout, edits: readonly Edit[], state: string): void {
  for (const edit of edits.filter(({ obstacle }) => obstacle === undefined)) {
    const conflicts = edit.differences.filter(({ before, cluster }) => before !== cluster);
    if (conflicts.length === 0) continue;
    throw errorFrom("check-failed", {
      action: "apply an edit",
      text: `it conflicts with a change at runtime: ${valuesOf(conflicts)}`,
      remark: `. ${state}. Put the cluster's value into the file, or change the cluster first`,
      next: lineOf(rollout, edit),
    });
  }
}

function valuesOf(differences: Edit["differences"]): string {
  return differences.map(({ key, before, file, cluster }) => {
    const earlier = before === cluster ? "" : `, and was ${before} at the last rollout`;
    return printable(`${key} is ${file} in the file and ${cluster} in the cluster${earlier}`);
  }).join("; ");
}

function keysOf(edits: readonly Edit[]): string[] {
  return [...new Set(edits.flatMap(({ differences }) => differences.map(({ key }) => printable(key))))];
}

function lineOf({ records }: Rollout, { commands }: Edit): string {
  return commands.map((words) => `${rolloutLine(records, "run")} -- ${words.map(quote).join(" ")}`).join(
    " && ",
  );
}
