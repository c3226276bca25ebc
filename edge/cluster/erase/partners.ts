/**
 * The partitions of state machines, outside a prefix, that have an unfinished command with a partition under it. Their own logs
 * are searched, since the erased ones may be trimmed, and receive commands until they are deleted.
 */
import { CarillonError } from "../../../core/errors.ts";
import { mark } from "../../../core/mark.ts";
import type { LogInfo } from "../../../services/api.ts";
import { plainName } from "../../../services/machines/log/command.ts";
import { selectedLogs } from "../../../services/move/logs/selected_logs.ts";
import { erasedPartitionRecord } from "../../formats/erased_partition.ts";
import { hasCode } from "../../util/errors.ts";
import { inBatches, type Sweep } from "./sweep.ts";

type Search = Omit<Sweep, "confirm">;

interface Partner {
  readonly partition: string;
  /** Its log of commands, when it was searched. */
  readonly log: LogInfo;
  /** The partitions under the prefix that its unfinished commands name. */
  readonly erased: ReadonlySet<string>;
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
const commands = "/commands";

/** Changes nothing. */
export async function forecastPartners({ services, prefix, signal }: Search): Promise<Forecast> {
  const own = await selectedLogs(services.context, { prefix }, {}, { signal });
  const hasPartitions = own.some(({ name }) => plainName(name).endsWith(commands));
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
export async function releasePartners(terms: Sweep): Promise<{ partners: string[]; hasUntold: boolean }> {
  const { services, signal, confirm } = terms;
  let hasUntold = false;
  const partners: Partner[] = [];
  await inBatches(await partitionsOutside(terms), async (partition) => {
    const partner = await partnerOf(partition, terms);
    if (partner !== null) partners.push(partner);
  });
  await inBatches(partners, async ({ log: { name, next, generation }, erased }) => {
    for (const one of erased) {
      // A replica that has created it again responds to the waiting commands itself.
      if (await services.log(one + commands).info({ signal }).catch(nullIfMissing) !== null) continue;
      await confirm();
      MARK: mark?.("erase: tells a partner");
      await services.log(name).append(erasedPartitionRecord(one, next), { signal, generation })
        .catch(nullIfMissing).catch((error: unknown) => {
          // A partner without room must not keep the erase from ending.
          if (!hasCode(error, "too-large", "disk-full")) throw error;
          hasUntold = true;
        });
    }
  });
  return { partners: partners.map(({ partition }) => partition).sort(), hasUntold };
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
    const erased = new Set<string>();
    for (let from = results.next; from < log.next;) {
      const page = await own.read({ from, clamp: true, signal });
      for (const record of page.records) {
        for (const name of partitionsIn(record.bytes())) if (`${name}/`.startsWith(prefix)) erased.add(name);
      }
      from = page.records.length === 0 ? log.next : page.next;
    }
    return erased.size === 0 ? null : { partition, log, erased };
  } catch (error) {
    return nullIfMissing(error);
  }
}

/** Any client may append to the log, so nothing is assumed. */
function partitionsIn(record: Uint8Array): string[] {
  try {
    const { partitions } = JSON.parse(new TextDecoder().decode(record));
    return partitions.filter((name: unknown) =>
      typeof name === "string" && /^(?=.{1,118}$)[\w.-]+(\/[\w.-]+)*$/.test(name)
    );
  } catch {
    return [];
  }
}

function nullIfMissing(error: unknown): null {
  if (hasCode(error, "not-found")) return null;
  throw error;
}
