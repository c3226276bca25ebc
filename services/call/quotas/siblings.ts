/** Adds up a prefix that several groups of one region share. Only such a prefix causes calls, and only while it grows. */
import type { GroupId, Millis } from "../../../core/ids.ts";
import type { Footprint } from "../../machines/kv/footprint.ts";
import type { Context } from "../context.ts";
import { peerCall } from "../peers/operations.ts";
import { ready } from "../ready.ts";
import type { Account } from "./account.ts";
import { measureUsage } from "./measure.ts";

/** A write refreshes an older figure in the background. */
export const refreshMs: Millis = 100;
/** A write waits for a figure that is older than this. */
export const staleMs: Millis = 1_000;
const timeoutMs: Millis = 250;
const what = (): string => "count a prefix";

/** Null if no figure has this age. A group that does not respond keeps its last one, so that it stops no other. */
export function askSiblings(
  context: Context,
  { prefix, siblings }: Account,
  ageMs: Millis,
): Promise<unknown> | null {
  if (siblings === null) return null;
  const old = [...siblings].filter(([, { askedMs }]) => context.mono() - askedMs >= ageMs);
  if (old.length === 0) return null;
  return Promise.all(
    old.map(([group, sibling]) =>
      sibling.asking ??= context.peers.call(usageCall, [group], { group, prefix }, {
        what,
        options: { timeoutMs },
      })
        .catch(() => sibling.usage)
        .then((usage) => void Object.assign(sibling, { usage, askedMs: context.mono(), asking: null }))
    ),
  );
}

const usageCall = peerCall(
  "quota.usage",
  async (context, { group, prefix }: { group: GroupId; prefix: string }, options): Promise<Footprint> => {
    const { quotas, replicas } = context;
    await ready(context, replicas.kv(group).replica, options, what);
    quotas.evict();
    const account = quotas.ledgerOf(group)?.accountOf(prefix);
    await account?.counting;
    await account?.readTrimmed(replicas);
    account?.measureLogs(replicas);
    const { keys, bytes, keyMemory } = account?.used ?? await measureUsage(context, group, prefix);
    return { keys, bytes, keyMemory };
  },
);
