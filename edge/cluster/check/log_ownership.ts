/** Every log is served by the group that the catalog lists, and no other group holds it outside a move. */
import type { GroupId } from "../../../core/ids.ts";
import { groupName, metaId } from "../../../core/topology.ts";
import { overtaken } from "../../../services/call/ordering/move_steps.ts";
import { orderAt } from "../../../services/call/ordering/order_at.ts";
import { catalogGroup } from "../../../services/log/catalog_calls.ts";
import { assignLog, duplicateLog, lastBatchCall, recordCall } from "../../../services/move/logs/holdings.ts";
import { catalogService, logService } from "../../../services/machines/command.ts";
import {
  type CatalogResult,
  encodeCreate,
  encodeRehome,
  encodeRemove,
  encodeSweepCatalog,
  type Fenced,
  type Moved,
} from "../../../services/machines/log/catalog.ts";
import type { CatalogEntry } from "../../../services/machines/log/catalog_items.ts";
import { encodeDeleteLog, generationOf, storedName } from "../../../services/machines/log/command.ts";
import { quote } from "../document/refusals.ts";
import type { Invariant, Pass, Violation } from "./invariant.ts";
import type { LogCopy } from "./packed_logs.ts";
import { type LogDispute, type Misplaced, surveyLogs } from "./log_survey.ts";
import { pastFence } from "../../../services/log/fences.ts";

const what = "repair these logs";
const concurrentLogs = 32;

export const logOwnership: Invariant = {
  async inspect(pass) {
    const { document } = pass;
    const [{ disputes }, batches] = await Promise.all([surveyLogs(pass), pass.askAll(lastBatchCall)]);
    return [
      ...[...batches].filter(([, last]) => last > (document.logBatches ?? 0)).map(([group]) => ({
        kind: "forgotten-move",
        group,
        message: `Group ${
          groupName(document, group)
        } has taken part in a log move that the configuration has lost`,
      })),
      ...disputes.flatMap((dispute) => violationsOf(pass, dispute)),
    ];
  },

  async *repair(pass, violations) {
    const { document: { logBatches = 0 }, configStore } = pass;
    const [{ disputes, isComplete }, batches] = await Promise.all([
      surveyLogs(pass),
      pass.askAll(lastBatchCall),
    ]);
    const latest = Math.max(logBatches, ...batches.values());
    await configStore?.change((current) => {
      if ((current.logBatches ?? 0) !== logBatches) throw overtaken(what);
      return latest === logBatches ? current : { ...current, logBatches: latest };
    }, { actor: "repair" });
    if (latest > logBatches) yield "The configuration has lost its latest log moves; check: carillon log ls";
    // One pass alone can mistake a log that moves, or is in a new group.
    const confirmed = new Set(violations.map(({ subject }) => subject));
    // An unchecked group may have the best copy.
    const decided = disputes.filter(({ entry }) => confirmed.has(entry.name)).filter((one) =>
      isComplete || one.kind === "deleted" || one.kind === "misplaced" && one.isHomeIntact
    );
    for (let at = 0; at < decided.length; at += concurrentLogs) {
      const sentences = decided.slice(at, at + concurrentLogs).map((): string[] => []);
      const results = await Promise.allSettled(sentences.map(async (own, index) => {
        for await (const sentence of resolve(pass, decided[at + index]!, latest)) own.push(sentence);
      }));
      yield* sentences.flat();
      for (const result of results) if (result.status === "rejected") throw result.reason;
    }
  },
};

function violationsOf({ document, context }: Pass, dispute: LogDispute): Violation[] {
  const subject = dispute.entry.name;
  const of = (kind: string, { group }: LogCopy, text: string): Violation => (
    { kind, group, subject, message: `Group ${groupName(document, group)} ${text}` }
  );
  switch (dispute.kind) {
    case "deleted":
      return [of("unowned-log", dispute.copy, "holds logs that were deleted")];
    case "unlisted":
      return [of("unlisted-log", dispute.copy, "has logs whose creation the catalog has lost")];
    case "swept":
      return [of("unlisted-log", dispute.copy, "has swept deleted logs that the catalog has lost")];
    case "homeless": {
      const message = "The catalog lists logs in a group that was removed";
      return [{ kind: "missing-log", group: catalogGroup(context) ?? metaId, subject, message }];
    }
    case "misplaced": {
      const { home, isHomeIntact, strays } = dispute;
      return [
        ...home && !isHomeIntact
          ? [of("missing-log", home, "and the catalog disagree about moves of its logs")]
          : [],
        ...strays.map((copy) =>
          of("unowned-log", copy, "holds logs that the catalog lists in another group")
        ),
      ];
    }
  }
}

async function* resolve(pass: Pass, dispute: LogDispute, latest: number): AsyncGenerator<string> {
  const { context, document } = pass;
  const { entry } = dispute;
  const log = `log ${quote(entry.name)}`;
  switch (dispute.kind) {
    case "deleted": {
      const { group, name, moves, batch, data, next } = dispute.copy;
      // Giving up a group deletes its logs from the catalog, although a lost move may have left them here.
      const isUncertain = document.lostGroups !== undefined || generationOf(name) < (dispute.floor ?? 0);
      if (isUncertain && data !== "none" && next > 0) {
        const aside = quote(await setAside(pass, entry, dispute.copy));
        yield `Group ${
          groupName(document, group)
        } had records of ${log}, which was deleted or given up. They are now in log ${aside}`;
      }
      if (batch !== undefined) await assignLog(context, group, { name, moves, home: group }, latest);
      await orderAt(context, {
        service: logService,
        group,
        bytes: encodeDeleteLog({ name, home: group }),
        what,
      }, true);
      return yield `Group ${groupName(document, group)} has deleted its copy of the deleted ${log}`;
    }
    case "unlisted": {
      const { group, name, isDeleted } = dispute.copy;
      // Only a removal raises the generation.
      for (let generation = entry.generations; generation <= generationOf(name); generation++) {
        await inCatalog(pass, encodeCreate(entry.name, group, false));
        if (generation < generationOf(name) || isDeleted) {
          await inCatalog(pass, encodeRemove(entry.name, generation));
        }
      }
      return yield `The catalog lists ${log} ${
        isDeleted ? "as deleted" : `in group ${groupName(document, group)}`
      } again`;
    }
    case "swept":
      await inCatalog(pass, encodeSweepCatalog(dispute.copy.next, ""));
      return yield `The catalog gives new logs a generation from ${dispute.copy.next} again`;
    case "homeless":
      await inCatalog(pass, encodeRemove(entry.name, entry.generations));
      return yield `The catalog no longer lists ${log}, which no group has`;
    case "misplaced":
      return yield* place(pass, entry, dispute, latest);
  }
}

/** The group with the best copy becomes the home, and then the others delete theirs. */
async function* place(
  pass: Pass,
  entry: CatalogEntry,
  dispute: Misplaced,
  latest: number,
): AsyncGenerator<string> {
  const { context, document } = pass;
  const { home, isHomeIntact, strays } = dispute;
  const log = `log ${quote(entry.name)}`;
  const nameOf = ({ group }: LogCopy): string => groupName(document, group);
  const best = await bestCopy(pass, dispute);
  const others = [home ?? [], strays].flat().filter((copy) => copy !== best);
  for (const copy of others) {
    if (copy.data === "none" || copy.next === 0 || copy.isDeleted) continue;
    if (await continues(pass, best, copy) ?? (isHomeIntact && copy.moves < best.moves)) continue;
    const name = await setAside(pass, entry, copy);
    yield `Group ${nameOf(copy)} had other records of ${log}, which are now in log ${quote(name)}`;
  }
  const listed = entry.moved?.count ?? 0;
  const moves = best === home ? dispute.moves : Math.max(dispute.moves, listed + 1);
  const placed = { name: best.name, home: best.group, moves };
  if (!isHomeIntact) {
    await assignLog(context, best.group, placed, latest);
    for (let count = listed; count < moves; count++) {
      await inCatalog(pass, encodeRehome(best.group, [{ name: best.name, moves: count }]));
    }
    const isCurrent = best.data === "live" && best.moves === dispute.moves;
    const loss = best.next === 0
      ? "Its records, consumers and retention are lost"
      : `It ends before offset ${best.next}; records, consumers and retention that only another group had are lost`;
    yield best.isDeleted
      ? `The deletion of ${log} applies again`
      : `Group ${nameOf(best)} serves ${log}${
        isCurrent ? "" : `, but has missed a step of its move. ${loss}`
      }`;
  }
  for (const copy of others) {
    await assignLog(context, copy.group, placed, latest);
    if (copy !== home) {
      yield `Group ${nameOf(copy)} has deleted its copy of ${log}, which is in group ${nameOf(best)}`;
    }
  }
}

/** The longest copy, unless clients have appended other records to the listed one. */
async function bestCopy(pass: Pass, { home, isHomeIntact, strays }: Misplaced): Promise<LogCopy> {
  if (isHomeIntact) return home!;
  const isWhole = ({ data }: LogCopy): number => Number(data !== "none");
  const longest = [home ?? [], strays].flat().sort((a, b) =>
    b.next - a.next || isWhole(b) - isWhole(a) || b.moves - a.moves
  )[0]!;
  return home?.data === "live" && home.next > 0 && !await continues(pass, longest, home) ? home : longest;
}

/** Whether the first copy has the last record of the second. Null if either has trimmed that offset. */
async function continues(
  { context, options }: Pass,
  first: LogCopy,
  second: LogCopy,
): Promise<boolean | null> {
  if (first.next < second.next) return false;
  const args = { name: second.name, offset: second.next - 1 };
  const [one, other] = await Promise.all(
    [first, second].map(({ group }) =>
      context.peers.call(recordCall, [group], { group, args }, { what: () => what, options })
    ),
  );
  return one === null || other === null ? null : one === other;
}

/** Copies records that cannot be merged into a new log, and returns its name. */
async function setAside(pass: Pass, entry: CatalogEntry, { group, name: source }: LogCopy): Promise<string> {
  for (let number = 1;; number++) {
    const name = `${entry.name.slice(0, 110)}.recovered-${number}`;
    const result = await inCatalog(pass, encodeCreate(name, group, false));
    if (result.kind !== "found" || !result.created) continue;
    await duplicateLog(pass.context, group, source, storedName(name, result.generation));
    return name;
  }
}

function inCatalog(pass: Pass, bytes: Uint8Array): Promise<CatalogResult> {
  return pastFence(pass.context, bytes, () => what, (bytes) => orderOnce(pass, bytes));
}

async function orderOnce({ context, options }: Pass, bytes: Uint8Array): Promise<CatalogResult | Fenced> {
  const group: GroupId = catalogGroup(context) ?? metaId;
  const { result } = await orderAt<CatalogResult | Fenced | Moved>(
    context,
    { service: catalogService, group, bytes, what },
    false,
    options,
  );
  if (result.kind === "moved") throw overtaken(what);
  return result;
}
