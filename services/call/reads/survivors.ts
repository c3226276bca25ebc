/**
 * Learns from its reachable groups how a multi-group command with an idempotency key has ended, while another of its groups is
 * lost (docs/design/services.md#while-a-group-is-lost). It only reads, because a part would block keys.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { comparePositions, formatPosition, start } from "../../../core/position.ts";
import { errorFrom, reworded } from "../../../core/reasons.ts";
import { groupName } from "../../../core/topology.ts";
import type { CallOptions } from "../../api.ts";
import { type Keyed, logService, txnService } from "../../machines/command.ts";
import { replay } from "../../machines/idempotency/tables.ts";
import type { Reply } from "../../machines/machine.ts";
import type { Context } from "../context.ts";
import { withOutcome } from "../effects.ts";
import type { Command } from "../order.ts";
import { peerCall } from "../peers/operations.ts";
import { ready } from "../ready.ts";
import { until } from "./blocked.ts";

type Stored = Reply<{ readonly kind?: string }>;

/** A number: the group has no record, and has lost none for so many milliseconds. `parked`: an attempt may still commit. */
type Found = Stored | number | "parked" | "unknown";

interface Query extends Keyed {
  readonly group: GroupId;
  readonly service: number;
}

const what = (): string => "look up an idempotency key";

/** Returns the replies of a replay, or throws. `outage`: why the command cannot be proposed. */
export async function askSurvivors(
  context: Context,
  command: Command,
  keyed: Keyed,
  outage: CarillonError,
): Promise<Map<GroupId, Reply<object>>> {
  const { service, groups = [], implied, options } = command;
  const { signal, timeoutMs } = options!;
  const calling = {
    what,
    options: { ...signal && { signal }, ...timeoutMs && { timeoutMs } },
    avoidsLag: true,
  };
  const nameOf = (group: GroupId): string => groupName(context.orderer.topology, group);
  const errors: CarillonError[] = [];
  const found = await Promise.all(groups.map(async (group): Promise<Found> => {
    if ((outage.facts["groups"] as string[] | undefined)?.includes(nameOf(group))) return "unknown";
    return await context.peers.call(outcomeCall, [group], { ...keyed, group, service }, calling)
      .catch((error) => (errors.push(error), "unknown"));
  }));
  const stored = found.filter((one) => typeof one === "object");
  const [first] = stored.toSorted((a, b) =>
    +isRefusal(a) - +isRefusal(b) || comparePositions(a.position, b.position)
  );
  if (first === undefined) {
    if (found.includes("parked")) throw withOutcome(outage, "unknown");
    const rememberedMs = Math.max(...found.filter((one) => typeof one === "number"));
    throw errors.find(({ code }) => code === "key-reused") ??
      (rememberedMs < 0 ? outage : withoutRecord(outage, rememberedMs));
  }
  MARK: mark?.("idempotency: a survivor has the outcome");
  const { position } = first;
  const replies = new Map<GroupId, Reply<object>>([[groups[found.indexOf(first)]!, first]]);
  const lost = groups.filter((group, index) => {
    const own = found[index]!;
    if (typeof own === "object" && comparePositions(own.position, position) === 0) replies.set(group, own);
    else if (own !== "unknown" && own !== "parked") {
      replies.set(group, { position, result: { kind: "repeated" } });
    } else {
      const result = implied?.(group, !isRefusal(first));
      if (result !== undefined) replies.set(group, { position, result, replayed: true, isImplied: true });
    }
    return !replies.has(group);
  }).map(nameOf);
  if (lost.length === 0) return replies;
  const version = formatPosition(position);
  throw errorFrom("no-quorum", {
    action: `return the result of the first request to ${command.what()}`,
    text:
      `${isRefusal(first) ? "a check has failed" : "it was applied"} at ${version}, but the rest of its ` +
      `result is in group ${lost.join(", ")}, which does not respond`,
    remark:
      `; ${isRefusal(first) ? "nothing was written" : "do not send it with another idempotency key"}. ` +
      "For the whole result, repeat it with the same one when that group is back",
  }, {
    outcome: isRefusal(first) ? "none" : "applied",
    facts: { groups: lost, position: version, replayed: true },
  });
}

/** It cannot promise more, since an attempt may wait in a frozen node. */
function withoutRecord(outage: CarillonError, rememberedMs: number): CarillonError {
  const isLimited = rememberedMs < Number.MAX_SAFE_INTEGER;
  const within = isLimited ? ` of the last ${Math.floor(rememberedMs / 1_000)} s` : "";
  const remark =
    `; nothing was written, and no request${within} with this idempotency key has been applied so far`;
  const facts = { appliedSoFar: false, ...isLimited && { rememberedMs } };
  return reworded(outage, { remark: `${remark}. Try again later` }, { outcome: "none", facts });
}

function isRefusal({ result }: Stored): boolean {
  return result.kind === "refused";
}

const outcomeCall = peerCall("idempotency.outcome", outcomeIn);

/** Runs at a replica of the group. */
async function outcomeIn(context: Context, query: Query, options: CallOptions): Promise<Found> {
  const { group, service, key } = query;
  const { replica, machine } = context.replicas
    [service === txnService ? "txn" : service === logService ? "log" : "messages"](group);
  await ready(context, replica, options, what);
  const waiting = until(context, options, what, () => replica.parking.holderOf(key));
  if (await waiting?.then(() => false, () => true)) return "parked";
  // A later position would evict records, which only commands may do.
  const records = replica.idempotency.find(query, { ...start, group });
  const reply = records.length === 0 ? null : await replay(query, records, machine);
  if (reply instanceof CarillonError) throw reply;
  const lostUpTo = context.replicas.kvs.get(group)?.machine.losses.all.at(-1)?.until.major ?? -1;
  return reply ?? Math.min(replica.idempotency.rememberedMs(lostUpTo), Number.MAX_SAFE_INTEGER);
}
