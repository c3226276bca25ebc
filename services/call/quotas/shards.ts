/**
 * Lets a transaction use in one shard what it frees in another. A node judges only the parts that it has replicas for. So after a
 * refusal, the entry node asks the shards what their parts change, and sends the sums with a second attempt.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { keyedBit, txnService } from "../../machines/command.ts";
import { textBinary } from "../../memory/text.ts";
import type { Context } from "../context.ts";
import { ifBlocked } from "../reads/blocked.ts";
import { waitingOf } from "../memory/new_keys.ts";
import type { Command } from "../order.ts";
import { type PeerCall, peerCall } from "../peers/operations.ts";
import type { Resource } from "./account.ts";
import { checkOf, commandOfPart, type Send, sendWithinQuotas } from "./admit.ts";
import { regionOfUsage } from "./measure.ts";
import { type Demand, pendingMsMax } from "./verdict.ts";

/** By group: what the transaction changes in the other groups of its region. */
export type Elsewhere = ReadonlyMap<GroupId, readonly Demand[]>;

export function sendOnBalance<T>(
  context: Context,
  command: Command,
  parts: number,
  send: Send<T>,
): Promise<T> {
  const first = sendWithinQuotas(context, command, parts, send);
  if ((command.groups?.length ?? 1) === 1 || command.service % keyedBit !== txnService) return first;
  return first.catch(async (error: unknown) => {
    if (
      !(error instanceof CarillonError) || error.code !== "too-large" || error.facts["usage"] === undefined
    ) throw error;
    const [prefix, resource] = [textBinary(String(error.facts["prefix"])), error.facts["quota"] as Resource];
    const frees = ({ name, [resource]: amount = 0 }: Demand): boolean =>
      name.startsWith(prefix) && amount < 0;
    const ask = async (): Promise<Elsewhere> => {
      const elsewhere = await askShards(context, command);
      if (![...elsewhere.values()].flat().some(frees)) throw error;
      return elsewhere;
    };
    await ask();
    // One at a time, with new figures, or all would count the same deletion.
    const { balancing } = context.quotas;
    const turn = (async () => {
      const ahead = balancing.get(prefix);
      if (ahead !== undefined && !await endsInTime(context, ahead)) throw busy(command.what(), error);
      MARK: mark?.("quota: a transaction uses room from another shard");
      return await sendWithinQuotas(context, { ...command, elsewhere: await ask() }, parts, send);
    })();
    const ended = Promise.allSettled([balancing.get(prefix), turn]).then(() => {
      if (balancing.get(prefix) === ended) balancing.delete(prefix);
    });
    balancing.set(prefix, ended);
    return await turn;
  });
}

function endsInTime({ after }: Context, ahead: Promise<unknown>): Promise<boolean> {
  return new Promise((resolve) => {
    const cancel = after(pendingMsMax, () => resolve(false));
    void ahead.then(() => (cancel(), resolve(true)));
  });
}

function busy(action: string, { facts: { prefix, quota, limit, usage } }: CarillonError): CarillonError {
  return errorFrom("overloaded", {
    kind: "quota",
    subject: String(prefix),
    action,
    text: `${
      JSON.stringify(prefix)
    } has used up its quota, and unfinished writes may take the room that this frees`,
    remark: "; nothing was written, so try again later",
  }, { facts: { prefix, quota, limit, usage }, retryable: true, retryAfterMs: 250 });
}

/** A shard lists only as much of a range as the others need, which it learns in the second round. */
async function askShards(context: Context, command: Command): Promise<Elsewhere> {
  const { service, bytes, partOf, what, options } = command;
  const regionOf = (group: GroupId): string => regionOfUsage(context.orderer.topology, group);
  const regions = Map.groupBy(command.groups!, regionOf);
  const shards = [...regions.values()].filter(({ length }) => length > 1).flat();
  let elsewhere: Elsewhere = new Map();
  for (let round = 0; round < 2; round++) {
    const changes = await Promise.all(shards.map((group) => {
      const part = {
        group,
        service,
        bytes: partOf?.(group) ?? bytes,
        elsewhere: elsewhere.get(group)?.map(growthOf) ?? [],
      };
      return context.peers.call(changesCall, [group], part, { what, options: waitingOf(options) });
    }));
    const all = changes.flat();
    elsewhere = new Map(
      shards.map((id) => [id, all.filter(({ group }) => group !== id && regionOf(group) === regionOf(id))]),
    );
  }
  return elsewhere;
}

/** Two shards must not each leave a range unlisted because the other has one. */
function growthOf({ group, name, keys = 0, bytes = 0, keyMemory = 0 }: Demand): Demand {
  return {
    group,
    name,
    keys: Math.max(0, keys),
    bytes: Math.max(0, bytes),
    keyMemory: Math.max(0, keyMemory),
  };
}

interface Part {
  readonly group: GroupId;
  readonly service: number;
  readonly bytes: Uint8Array;
  readonly elsewhere: readonly Demand[];
}

/** Returns a sum for each innermost prefix that has a quota. */
const changesCall: PeerCall<Part, Demand[]> = peerCall(
  "quota.changes",
  async (context, { group, service, bytes, elsewhere }, options) => {
    const check = checkOf(context, commandOfPart(group, service, bytes, elsewhere));
    await check.catchUp(options).catch(ifBlocked);
    const own = check.demands().filter(({ isElsewhere, purpose }) => !isElsewhere && purpose === undefined);
    const byPrefix = Map.groupBy(own, ({ name }) => context.quotas.rules.matches(name).at(-1)?.prefix ?? "");
    return [...byPrefix].map(([name, demands]) => {
      const sum = (resource: Resource): number => demands.reduce((sum, one) => sum + (one[resource] ?? 0), 0);
      return { group, name, keys: sum("keys"), bytes: sum("bytes"), keyMemory: sum("keyMemory") };
    });
  },
);
