/** Asks the former owners of the ranges that an edit reassigns whether they store keys there, which the edit would hide. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { hasGroup, type KeyRange, type Topology } from "../../../core/topology.ts";
import type { CallOptions } from "../../../services/api.ts";
import type { Context } from "../../../services/call/context.ts";
import { factsCall } from "../../../services/call/reads/facts.ts";
import { counterKey, etcdKeys } from "../../../services/machines/kv/etcd_layout.ts";
import { rangeClaim } from "../../../services/machines/parking/claims.ts";
import { occupiedCall } from "../../../services/move/keys/holdings.ts";
import type { Owner, Reassigned } from "../../cluster/document/layout.ts";
import { binaryRange } from "../../cluster/document/ranges.ts";
import { splitsEtcd } from "../../cluster/rules/edits.ts";
import { mayBeOlder } from "./previous_ranges.ts";

export const what = (): string => "check the edit of the configuration file";

/** Whether each range has entries. Null while a parked command may still write some. */
const storesCall = factsCall(
  "edit.keys",
  ({ replicas }, group, ranges: readonly KeyRange[]): boolean[] | null => {
    const { machine, replica } = replicas.kv(group);
    if (ranges.some((range) => replica.parking.touches(rangeClaim(range)))) return null;
    return ranges.map((range) => machine.sizes(range, 1).length > 0);
  },
);

/** Those of the ranges in which the former owner stores keys. `owners`: those of `file`. */
export async function hiddenAmong(
  context: Context,
  { file, owners }: { readonly file: Topology; readonly owners: readonly Owner[] },
  before: readonly Owner[],
  ranges: readonly Reassigned[],
  options: CallOptions,
): Promise<Reassigned[]> {
  const etcdOwner = splitsEtcd(before, owners);
  const hidden: Reassigned[] = [];
  for (const source of new Set(ranges.map(({ source }) => source))) {
    // The learners of a removed group judge that at their start.
    if (!hasGroup(file, source)) continue;
    const own = ranges.filter((range) => range.source === source);
    const counter = source === etcdOwner ? [{ from: counterKey, to: `${counterKey}\0` }] : [];
    const stores = await storesKeys(context, source, [...own, ...counter].map(binaryRange), options);
    if (stores[own.length]) hidden.push({ ...etcdKeys, source });
    hidden.push(...own.filter((_, at) => stores[at]));
  }
  return [...new Map(hidden.map((range) => [JSON.stringify(range), range])).values()];
}

export async function storesKeys(
  context: Context,
  group: GroupId,
  ranges: readonly KeyRange[],
  options: CallOptions,
): Promise<readonly boolean[]> {
  const { peers } = context;
  const args = ranges.map(({ from, to }) => ({ from, to }));
  const stores = await peers.call(storesCall, [group], { group, args }, { what, options }).catch(
    (error) => {
      if (!mayBeOlder(context, error)) throw error;
      return Promise.all(args.map(async ({ from, to }) => {
        const bounds = to === null ? [from] : [from, to];
        return (await peers.call(occupiedCall, [group], { group, args: bounds }, { what, options }))
          .includes(0);
      }));
    },
  );
  if (stores !== null) return stores;
  throw new CarillonError("joining", "a transaction on these keys is undecided");
}
