/** Repairs a damaged data file, and tells damage that is final from damage that another node can still repair. */
import type { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { Topology } from "../../../core/topology.ts";
import type { DataFile } from "../../../services/machines/store/data_file.ts";
import type { Repair } from "../data/store.ts";
import type { Exchange } from "./exchange.ts";
import type { Restorer } from "./restorer.ts";
import type { TrackedReplica } from "./tracked.ts";

export interface RepairParts {
  readonly topology: Topology;
  readonly tracked: readonly TrackedReplica[];
  readonly exchange: Pick<Exchange, "recover">;
  readonly restorer: Pick<Restorer, "renew">;
}

/** If no peer still has the file, the replica needs a peer's whole state, unless only history is lost. */
export async function repairFile(
  { topology: { nodes }, tracked, exchange, restorer }: RepairParts,
  id: string,
): Promise<Repair> {
  const fileIn = ({ replica }: TrackedReplica): DataFile | undefined =>
    replica.files.full.find((file) => file.stored?.id === id);
  const renewableNow = (): TrackedReplica[] =>
    tracked.filter((one) => one.members.length > 1 && fileIn(one)?.hasState);
  // A replica may replace its state, and drop the file, while this waits.
  const members = tracked.filter(fileIn).flatMap(({ members }) => members);
  const isRenewable = renewableNow().length > 0;
  const { isBetter, silent, isShared } = await exchange.recover(id, nodes.map(({ id }) => id));
  for (const one of isBetter ? [] : renewableNow()) void restorer.renew(one);
  const names = nodes.filter(({ id }) => silent.has(id) && members.includes(id)).map(({ name }) => name);
  if (names.length > 0) {
    const why = `the replicas that may have it intact do not respond (${names.join(", ")})`;
    return { isBetter, pending: notYet("unreachable", why) };
  }
  // A peer's checkpoint is no help if it has the same file, with the same damage.
  if (!isRenewable || isShared) return { isBetter };
  return { isBetter, pending: notYet("behind", "this node needs the state of another replica") };
}

function notYet(code: "unreachable" | "behind", why: string): CarillonError {
  const [action, text] = ["repair a damaged data file yet", `${why}; try again later`];
  return errorFrom(code, { kind: "damaged-file", action, text }, { retryable: true });
}
