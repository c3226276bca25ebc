/** The rules that every change of the configuration passes, whoever makes it. */
import { etcdKeys } from "../../../services/machines/kv/etcd_layout.ts";
import { keepingTogether } from "../changes/keys.ts";
import { checkingLeases } from "../changes/regions/leases.ts";
import { keepingEmptied } from "../changes/regions/shards.ts";
import { keepingClosed } from "../changes/restoring.ts";
import type { ClusterDocument } from "../document/document.ts";
import { keepingCopies } from "../recovery/recovery.ts";
import { checkingSharding } from "../regions/sharding.ts";
import { automatically } from "./automatic.ts";
import { checkRoom } from "./document_size.ts";
import { type Actor, actors, type Facts, type Rule } from "./rule.ts";

const allBut = (...bound: readonly Actor[]): readonly Actor[] => actors.filter((one) => !bound.includes(one));

export const rules: Readonly<Record<string, Rule>> = {
  "last-copy": {
    exempt: allBut("operator"),
    check: (before, after, { view, down }) => keepingCopies(() => view, () => after)(before, down),
  },
  "local-reads": {
    exempt: allBut("operator"),
    check: (before, after, facts) => checkingLeases(() => facts.commandLevel, () => after)(before),
  },
  "closed-source": {
    exempt: allBut("operator"),
    check: (before, after) => keepingClosed(() => after)(before),
  },
  "leaving-target": {
    exempt: allBut("operator"),
    check: (before, after) => keepingEmptied(() => after)(before),
  },
  "command-level": {
    exempt: allBut("operator"),
    check: (before, after, facts) => checkingSharding(() => facts.commandLevel, () => after)(before),
  },
  "etcd-keys": {
    exempt: allBut("operator"),
    check: (before, after, { servesEtcd }) =>
      servesEtcd && keepingTogether(etcdKeys, "because listen.etcd serves them", () => after)(before),
  },
  "within-policy": {
    exempt: allBut("automatic"),
    check: (before, after, { down }) => automatically(() => after)(before, down),
  },
  "room": { exempt: ["recovery"], check: (before, after, { room }) => checkRoom(before, after, room) },
};

/** Throws the refusal of the first rule that the change breaks. */
export function judge(before: ClusterDocument, after: ClusterDocument, facts: Facts): void {
  for (const { exempt, check } of Object.values(rules)) {
    if (!exempt.includes(facts.actor)) check(before, after, facts);
  }
}
