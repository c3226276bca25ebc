/**
 * The rules that every change of the configuration passes, for every actor (docs/design/placement.md#one-table-of-rules).
 * A rule's name is the kind of its refusal's reason.
 */
import { lostIn } from "../../../core/view.ts";
import type { ClusterDocument } from "../document/document.ts";
import { assertSurvival, assertWithinPolicy } from "./automatic.ts";
import { checkRoom } from "./document_size.ts";
import { checkHostsKnown } from "./hosts.ts";
import { checkMoveLimits } from "./move_limits.ts";
import {
  checkClosedSource,
  checkClosedTarget,
  checkEtcdKeys,
  checkLeavingTarget,
  checkUncheckedLoss,
} from "./moves.ts";
import { checkRangeQuota } from "./range_quota.ts";
import { checkLastCopy, checkLocalReads, checkNoRecovery } from "./roles.ts";
import { type Actor, actors, type Facts, type Rule } from "./rule.ts";

/** Somebody has asked for the changes of these. */
const asked: readonly Actor[] = ["operator", "place", "reconciler", "recovery", "repair", "restore"];

/** Where the reconciler is exempt, the move that it continues has passed the rule, and must be able to end. */
export const rules: Readonly<Record<string, Rule>> = {
  "unfinished-recovery": { check: checkNoRecovery, exempt: asked },
  "last-copy": { check: checkLastCopy, exempt: ["recovery"] },
  "local-reads": { check: checkLocalReads, exempt: [] },
  "closed-source": { check: checkClosedSource, exempt: ["reconciler"] },
  "closed-target": { check: checkClosedTarget, exempt: ["reconciler", "restore"] },
  "leaving-target": { check: checkLeavingTarget, exempt: ["reconciler"] },
  "etcd-keys": { check: checkEtcdKeys, exempt: [] },
  "unchecked-loss": { check: checkUncheckedLoss, exempt: [] },
  "quota": {
    check: checkRangeQuota,
    exempt: actors.filter((actor) => actor !== "operator" && actor !== "place"),
  },
  "too-many-moves": { check: checkMoveLimits, exempt: ["recovery", "repair"] },
  "configuration-size": {
    check: (before, after, { room, view }) => checkRoom(before, after, room, () => lostIn(view)),
    exempt: ["recovery"],
  },
  "absent-acceptor": { check: checkHostsKnown, exempt: [] },
  "within-policy": { check: assertWithinPolicy, exempt: asked },
  // The reconciler moves votes when a node has joined.
  "survival": { check: assertSurvival, exempt: asked.filter((actor) => actor !== "reconciler") },
};

/** Throws the refusal of the first rule that the change breaks. */
export function judge(before: ClusterDocument, after: ClusterDocument, facts: Facts): void {
  for (const { exempt, check } of Object.values(rules)) {
    if (!exempt.includes(facts.actor)) check(before, after, facts);
  }
}
