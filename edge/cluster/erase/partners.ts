/**
 * The partitions of state machines, outside a prefix, that have an unfinished command with a partition under it. Their own logs
 * are searched, since the erased ones may be trimmed, and receive commands until they are deleted.
 */
import { CarillonError } from "../../../core/errors.ts";
import { mark } from "../../../core/mark.ts";
import type { LogInfo } from "../../../services/api.ts";
import { commandsSuffix as commands } from "../../../services/erasure/hashed_keys.ts";
import { plainName } from "../../../services/machines/log/command.ts";
import { selectedLogs } from "../../../services/move/logs/selected_logs.ts";
import { erasedPartitionRecord } from "../../formats/erased_partition.ts";
import { hasCode } from "../../util/errors.ts";
import type { Impact } from "./impact.ts";
import { exchangesIn, type SharedCommand, type Value } from "./partition_records.ts";
import { inBatches, type Search, type Sweep } from "./sweep.ts";

interface Partner {
  readonly partition: string;
  /** Its log of commands, when it was searched. */
  readonly log: LogInfo;
  /** The partitions under the prefix that its unfinished commands name. */
  readonly erased: ReadonlySet<string>;
  /** Those of these commands that also name another partition outside the prefix. */
  readonly shared: readonly SharedCommand[];
  /** The values that it has for them, without their text. */
  readonly received: readonly Value[];
}

interface Release extends Required<Pick<Impact, "hasUntold" | "hasUndecided">> {
  readonly partners: readonly string[];
}

export interface Forecast {
  /** Whether the prefix has a partition. */
  readonly hasPartitions: boolean;
  readonly partners: readonly string[];
  /** False if some partitions could not be read in time. */
  readonly isComplete: boolean;
}

/** An erase must begin although another region is down. */
const forecastMs = 3_000;

/** Changes nothing. `hadPartitions`: an earlier erase has deleted some, and may have left their partners waiting. */
export async function forecastPartners(
  { services, prefix, signal }: Search,
  hadPartitions: boolean,
): Promise<Forecast> {
  const own = await selectedLogs(services.context, { prefix }, {}, { signal });
  const hasPartitions = hadPartitions || own.some(({ name }) => plainName(name).endsWith(commands));
  const partners: string[] = [];
  let isComplete = true;
  if (!hasPartitions) return { hasPartitions, partners, isComplete };
  const late = new AbortController();
  const cancel = services.context.after(forecastMs, () => late.abort());
  const search = { services, prefix, signal: late.signal };
  const onError = (error: unknown): void => {
    if (!(error instanceof CarillonError)) throw error;
    isComplete = false;
  };
  try {
    await inBatches(await partitionsOutside({ services, prefix, signal }), async (partition) => {
      if (await partnerOf(partition, search).catch(onError)) partners.push(partition);
    });
  } finally {
    cancel();
  }
  return { hasPartitions, partners: partners.sort(), isComplete };
}

/** Lets the partners continue without the partitions that have been deleted. */
export async function releasePartners(terms: Sweep): Promise<Release> {
  const { services, signal, confirm } = terms;
  let [hasUntold, hasUndecided] = [false, false];
  const partners: Partner[] = [];
  await inBatches(await partitionsOutside(terms), async (partition) => {
    const partner = await partnerOf(partition, terms);
    if (partner !== null) partners.push(partner);
  });
  await inBatches(partners, async (partner) => {
    const { name, next, generation } = partner.log;
    for (const one of partner.erased) {
      // A replica that has created it again responds to the waiting commands itself.
      if (await services.log(one + commands).info({ signal }).catch(nullIfMissing) !== null) continue;
      const { values, undecidedAt } = await sentToOthers(partner, one, terms);
      hasUndecided ||= undecidedAt < next;
      await confirm();
      MARK: mark?.("erase: tells a partner");
      try {
        // The values come first, since the first one in the log applies.
        for (const record of [...values, erasedPartitionRecord(one, undecidedAt)]) {
          await services.log(name).append(record, { signal, generation });
        }
      } catch (error) {
        // A partner without room must not keep the erase from ending.
        if (hasCode(error, "too-large", "disk-full")) hasUntold = true;
        else nullIfMissing(error);
      }
    }
  });
  return { partners: partners.map(({ partition }) => partition).sort(), hasUntold, hasUndecided };
}

/**
 * All partitions of a command must get the same value, but an erased one may have reached only some. Returns the records that
 * the partner lacks. From `undecidedAt` on, it must keep waiting: another partition has finished that command, and trimmed its log.
 */
async function sentToOthers(
  { partition, log, shared, received }: Partner,
  erased: string,
  { services, prefix, signal }: Search,
): Promise<{ values: string[]; undecidedAt: number }> {
  const own = shared.filter(({ partitions }) => partitions.includes(erased));
  const others = new Set(own.flatMap(({ partitions }) => partitions));
  const known = new Set(received.filter(({ from }) => from === erased).map(exchangeOf));
  const [values, trimmed]: [string[], Value[]] = [[], []];
  for (const other of others) {
    if (other === partition || `${other}/`.startsWith(prefix)) continue;
    const theirs = services.log(other + commands);
    // Only the other's own record proves that the partner takes part, and so may get the value.
    const [wanted, common] = [new Set(own.map(({ of }) => of)), new Set<string>()];
    try {
      const { first: from, next: end } = await theirs.info({ signal });
      for await (const record of exchangesIn(theirs, { from, end, signal })) {
        if (!wanted.has(record.of)) continue;
        if (record.kind === "command") {
          if (record.partitions.includes(partition)) common.add(record.of);
        } else if (record.from === erased && common.has(record.of) && !known.has(exchangeOf(record))) {
          known.add(exchangeOf(record));
          if (record.text !== null) values.push(record.text);
        }
      }
    } catch (error) {
      nullIfMissing(error);
      continue;
    }
    trimmed.push(...received.filter(({ from, of }) => from === other && !common.has(of)));
  }
  MARK: mark?.("erase: forwards a value to a partner", values.length > 0);
  const unknown = new Set(trimmed.filter((value) => !known.has(exchangeOf(value))).map(({ of }) => of));
  return { values, undecidedAt: own.find(({ of }) => unknown.has(of))?.offset ?? log.next };
}

function exchangeOf({ of, round }: Pick<Value, "of" | "round">): string {
  return `${round} ${of}`;
}

async function partitionsOutside({ services, prefix, signal }: Search): Promise<string[]> {
  const logs = await selectedLogs(services.context, { prefix: "" }, {}, { signal });
  const names = new Set(logs.map(({ name }) => plainName(name)));
  return [...names].filter((name) => name.endsWith(commands) && !name.startsWith(prefix))
    .map((name) => name.slice(0, -commands.length))
    .filter((partition) => names.has(`${partition}/results`));
}

/** Null unless the partition is a partner. A command has its result at its own offset. */
async function partnerOf(partition: string, { services, prefix, signal }: Search): Promise<Partner | null> {
  try {
    const results = await services.log(`${partition}/results`).info({ signal });
    const own = services.log(partition + commands);
    const log = await own.info({ signal });
    const [erased, awaited] = [new Set<string>(), new Set<string>()];
    const [shared, received]: [SharedCommand[], Value[]] = [[], []];
    for await (const record of exchangesIn(own, { from: results.next, end: log.next, signal })) {
      if (record.kind === "value") {
        if (awaited.has(record.of)) received.push({ ...record, text: null });
        continue;
      }
      const under = record.partitions.filter((name) => `${name}/`.startsWith(prefix));
      for (const name of under) erased.add(name);
      if (under.length === 0 || record.partitions.length - under.length < 2) continue;
      shared.push(record);
      awaited.add(record.of);
    }
    return erased.size === 0 ? null : { partition, log, erased, shared, received };
  } catch (error) {
    return nullIfMissing(error);
  }
}

function nullIfMissing(error: unknown): null {
  if (hasCode(error, "not-found")) return null;
  throw error;
}
