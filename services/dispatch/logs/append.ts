/** Appends to several logs at one position, in any of their groups. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { formatPosition } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { hasGroup } from "../../../core/topology.ts";
import type { Appended, IdempotentOptions, Value } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { replayed } from "../../call/idempotency/idempotency.ts";
import type { Content } from "../../memory/content.ts";
import { routeTo } from "../../call/ordering/route.ts";
import { orderParts } from "../../call/order.ts";
import { logService } from "../../machines/command.ts";
import {
  asCreated,
  encodeAppend,
  encodeAppendPart,
  type Homed,
  plainName,
} from "../../machines/log/command.ts";
import { find, withoutConsistency } from "../../log/find.ts";
import { tombstoneOffset } from "../../machines/log/tombstone.ts";
import { parseLogName } from "../../log/names.ts";
import type { LogResult } from "../../machines/log/outcome.ts";
import { checked, confirmed } from "./relocation.ts";
import { Logs, unexpectedResult } from "../../log/logs.ts";

export async function appendToLogs(
  context: Context,
  names: readonly string[],
  values: readonly Value[],
  options: IdempotentOptions | undefined,
): Promise<Appended[]> {
  const records = new Logs(context).parseBatch(values);
  checkNames(names, context.limits.logsMax);
  const rest = withoutConsistency(options);
  let logs = await Promise.all(names.map((name) => find(context, name, rest)));
  for (let isConfirmed = false;;) {
    // While one log was awaited, another may have left its group, and that group may have been removed.
    while (logs.some(({ home }) => !hasGroup(context.orderer.topology, home))) {
      logs = await Promise.all(names.map((name) => find(context, name, rest)));
    }
    const appended = await appendTo(context, logs, records, options, isConfirmed);
    if (typeof appended !== "string") return appended;
    isConfirmed = appended === "incomplete";
    const follow = isConfirmed ? confirmed : checked;
    logs = await Promise.all(logs.map((log) => follow(context, log, rest)));
  }
}

/** `refused`: a log has been deleted or has moved. `incomplete`: a replay lacks some offsets. Nothing was appended then. */
async function appendTo(
  context: Context,
  logs: readonly Homed[],
  records: readonly Content[],
  options: IdempotentOptions | undefined,
  isConfirmed: boolean,
): Promise<Appended[] | "refused" | "incomplete"> {
  const homes = [...new Set(logs.map(({ home }) => home))];
  const created = logs.map(asCreated);
  const what = () => `append to logs ${logs.map(({ name }) => plainName(name)).join(", ")}`;
  const route = routeTo(context, homes, options, [...new Set(created.map(({ home }) => home))]);
  if (route.groups.length === 1) { for (const home of homes) context.replicas.log(home); }
  const partOf = (group: GroupId): Uint8Array => encodeAppendPart(logs, records, group);
  const command = { ...route, service: logService, bytes: encodeAppend(logs, records, null), partOf, what };
  const needsIdentity = options?.idempotencyKey !== undefined &&
    logs.some(({ moved }) => moved !== undefined);
  const identity = needsIdentity ? encodeAppend(created, records, null) : command.bytes;
  const replies = await orderParts<LogResult | { readonly kind: "repeated" }>(context, {
    ...command,
    identity,
  }, homes);
  if ([...replies.values()].some(({ result: { kind } }) => kind === "gone" || kind === "moved")) {
    return "refused";
  }
  const appended = new Map<Homed, Appended>();
  for (const [home, reply] of replies) {
    const { result } = reply;
    // Only other groups know the idempotency key. They may have had all the logs at that time.
    if (result.kind === "repeated") continue;
    if (result.kind !== "appended") throw unexpectedResult(what(), home, result);
    const position = formatPosition(reply.position);
    // A replayed result has the logs that the group had at that time. A stored result may not list them.
    const own = result.indices?.map((index) => logs[index]!) ??
      logs.filter((_, index) => created[index]!.home === home || logs.length === 1);
    if (own.length !== result.parts.length) continue;
    own.forEach((log, index) => {
      const part = result.parts[index]!;
      if (part.first === tombstoneOffset) throw partlyAppended(plainName(log.name), what());
      appended.set(log, { log: plainName(log.name), ...part, position, ...replayed(reply) });
    });
  }
  if (appended.size === logs.length) return logs.map((log) => appended.get(log)!);
  // With a stale catalog, a repeated request misses the group that has the other offsets.
  if (!isConfirmed) return "incomplete";
  throw errorFrom("key-reused", {
    kind: "outcome-forgotten",
    action: what(),
    text: "it was applied with this idempotency key, but not all groups remember the offsets",
    remark: "; nothing was done now",
  });
}

/** Throws `bad-request` or `too-large`. */
export function checkNames(names: readonly string[], max: number): void {
  if (!Array.isArray(names) || names.length === 0) {
    throw new CarillonError("bad-request", "Cannot append: no log is named");
  }
  if (names.length > max) {
    throw new CarillonError(
      "too-large",
      `Cannot append to ${names.length} logs at once: at most ${max} are allowed`,
      {
        facts: { limit: max },
      },
    );
  }
  const seen = new Set<string>();
  for (const name of names as readonly string[]) {
    if (seen.has(parseLogName(name))) {
      throw new CarillonError("bad-request", `Cannot append: log "${name}" is named twice`);
    }
    seen.add(name);
  }
}

/** The log was deleted in its group, while the other groups, unaware of that, appended their parts. */
function partlyAppended(name: string, what: string): CarillonError {
  return new CarillonError(
    "not-found",
    `Cannot ${what}: log "${name}" has been deleted or moved; the logs of other groups have the records`,
    { outcome: "applied", facts: { log: name } },
  );
}
