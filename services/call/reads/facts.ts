/** Asks an up-to-date replica about its group's state, for the check of the whole cluster (edge/cluster/check). */
import type { GroupId } from "../../../core/ids.ts";
import type { CallOptions } from "../../api.ts";
import type { Context } from "../context.ts";
import { type PeerCall, peerCall } from "../peers/operations.ts";
import { ready } from "../ready.ts";

export type FactsCall<Args, Facts> = PeerCall<{ readonly group: GroupId; readonly args: Args }, Facts>;

/**
 * `read` runs once the replica has applied or parked all acknowledged commands. Its cost must not grow with the number of
 * keys or records. Arguments and results may consist of JSON values and byte strings.
 */
export function factsCall<Facts, Args = null>(
  name: string,
  read: (context: Context, group: GroupId, args: Args, options: CallOptions) => Facts | Promise<Facts>,
): FactsCall<Args, Facts> {
  return peerCall(name, async (context, { group, args }, options) => {
    const { replica } = context.replicas.messages(group);
    const both = new Set([replica, context.replicas.logs.get(group)?.replica ?? replica]);
    await Promise.all([...both].map((one) => ready(context, one, options, () => "check the group")));
    return await read(context, group, args, options);
  });
}
