/** Applies the operator's edits of `[regions]`, `[global]` and `[groups]` by commands, since running nodes do not read those tables. */
import { CarillonError } from "../../../core/errors.ts";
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
  "fixed": "it cannot change once the cluster stores its configuration",
  "new-node": 'a running cluster gets further nodes from "carillon rollout up --add"',
  "unclaimed": "a rollout moves data only to a region whose table names it",
  "deletion": "a rollout removes nothing because its table is missing",
};

/** Throws if an edit would undo a runtime change, or hide keys. */
export function checkEdits(rollout: Rollout, found: Survey): void {
  const edits = outstanding(rollout, found);
  if (found.config?.version) return refuseConflicts(rollout, edits, "No node was changed");
  const hiding = edits.find(({ hidesKeys }) => hidesKeys);
  if (
    hiding === undefined || found.responding.every(({ name }) => troubleOf(found.seen.get(name)) !== null)
  ) return;
  throw errorFrom("check-failed", {
    action: "apply an edit",
    text: `the nodes would not find the keys: ${valuesOf(hiding.differences)}`,
    remark: ". No node was changed. Undo the edit, or move the data first",
    next: lineOf(rollout, hiding),
  });
}

/**
 * Precedes all restarts. Nodes still read the tables of a cluster that has never changed, and would refuse other acceptors or
 * look for keys in the wrong group. Returns whether it has applied the edits, which stores the configuration.
 */
export async function applyFirstEdits(rollout: Rollout, found: Survey): Promise<boolean> {
  const [edits, [via]] = [outstanding(rollout, found), found.responding];
  if (found.config?.version !== 0 || via === undefined || troubleOf(found.seen.get(via.name)) !== null) {
    return false;
  }
  if (edits.some(({ obstacle }) => obstacle) || edits.every(({ byRestart }) => byRestart === "preferred")) {
    return false;
  }
  const away = found.config.nodes.find(({ name }) => found.seen.get(name)?.kind !== "responds");
  if (edits.every(({ byRestart }) => byRestart)) {
    // The nodes may need this rollout's release for them.
    const isAccepted = away === undefined &&
      await rollout.command([...edits[0]!.commands[0]!, "--dry-run"], via).then(
        () => true,
        (error: unknown) => {
          if (error instanceof CarillonError && error.code !== "cancelled") return false;
          throw error;
        },
      );
    if (!isAccepted) return false;
  } else if (away !== undefined) {
    throw errorFrom("check-failed", {
      action: `apply the edit of ${edits[0]!.differences[0]!.key}`,
      text: `${away.name} ${troubleOf(found.seen.get(away.name))}, and could not start with the edited file`,
      remark: ". No node was changed. Roll out without the edit first",
    });
  }
  await apply(rollout, edits, via);
  return true;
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
  for (const drift of config.version === 0 ? [] : driftOf(before, file, config)) {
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

/** `policies`: the node runs on the directory's files, except for tables that it ignores because the configuration `isStored`. */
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
