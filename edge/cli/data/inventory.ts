/** carillon usage, queue ls and queue schedules. */
import type {
  Amounts,
  ConsumerInfo,
  Inventory,
  JobLog,
  QueuePage,
  QueuesOptions,
  Schedule,
  Usage,
} from "../../../services/api.ts";
import { amountNames, amountTexts } from "../../health/usage_text.ts";
import { span } from "../../util/units.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { timeText } from "../io/content.ts";
import { queueCommand } from "./jobs.ts";

const usageHeadings = ["PREFIX", "REGION", "KEYS", "BYTES", "KEY MEMORY", "LOGS", "RANGES"];
const consumerHeadings = ["CONSUMER", "WAITING", "LEASED", "DONE", "RETRIED", "FAILED", "NEEDS FROM"];
const scheduleHeadings = ["SCHEDULE", "WHEN", "TIME ZONE", "NEXT", "LAST"];
const moreHeadings = ["DELAYED", "OLDEST DUE", "DEAD LETTERS"];

export function usage(call: Call): Promise<number> {
  const { output, operands: [prefix = "*/"] } = call;
  const [by, limit] = [
    call.choice("by", ["bytes", "keys", "key-memory", "logs"]),
    call.number("limit", { min: 1 }),
  ];
  const isPattern = prefix.includes("*");
  if (!isPattern && (by ?? limit) !== undefined) {
    call.fail("--by and --limit need a pattern, such as 'tenant/*/'");
  }
  const cells = (amounts: Amounts, quota: Usage["quota"]): (string | number)[] =>
    output.human ? amountTexts(amounts, quota) : amountNames.map((name) => amounts[name]);
  return withNode(call, async (carillon) => {
    const { prefixes, unavailable } = isPattern
      ? await carillon.largest(prefix, {
        ...timeoutOf(call),
        by: by === "key-memory" ? "keyMemory" : by,
        limit,
      })
      : {
        prefixes: [await carillon.usage(prefix, { ...timeoutOf(call), local: call.on("local") })],
        unavailable: [],
      };
    if (output.format === "text") {
      const rows = prefixes.flatMap(({ prefix, regions, quota }) =>
        regions.map((one) => [prefix, one.region, ...cells(one, quota)])
      );
      await output.table(usageHeadings, rows);
    } else if (isPattern) await output.list(prefixes, [], () => []);
    else await output.json(prefixes[0]!);
    if (prefixes[0]?.omitsLogs) {
      await output.note("Logs are not counted, since this token has no grant on all of them.");
    }
    return await finish(call, unavailable);
  });
}

export function listQueues(call: Call): Promise<number> {
  const { output, operands: [log] } = call;
  const prefix = call.text("prefix");
  if (log !== undefined && prefix !== undefined) call.fail("specify either LOG or --prefix");
  const more = ({ delayed, oldestDueMs, deadLetters }: ConsumerInfo): (string | number | null)[] => [
    delayed,
    oldestDueMs === undefined ? null : output.human ? span(oldestDueMs) : oldestDueMs,
    deadLetters ?? null,
  ];
  return withNode(call, async (carillon) => {
    if (log !== undefined) {
      const consumers = await carillon.log(log).consumers(timeoutOf(call));
      // Scripts read the columns by position, so only a terminal gets the extra ones.
      if (!output.human) await output.list(consumers, consumerHeadings, counts);
      else {await output.list(
          consumers,
          [...consumerHeadings, ...moreHeadings],
          (one) => [...counts(one), ...more(one)],
        );}
      if (
        output.human &&
        consumers.some(({ waiting, leased, deadLetters = 0 }) => waiting + leased + deadLetters > 0)
      ) {
        await output.note(`To see the jobs: ${queueCommand(call, "jobs")}`);
      }
      return exits.fine;
    }
    const pages = await pagesOf(carillon, { ...timeoutOf(call), prefix });
    await output.list(
      pages.flatMap(({ consumers }) => consumers),
      ["LOG", ...consumerHeadings, ...moreHeadings],
      (one) => [one.log, ...counts(one), ...more(one)],
    );
    return await finishPages(call, pages);
  });
}

export function listSchedules(call: Call): Promise<number> {
  const { output, operands: [log] } = call;
  const prefix = call.text("prefix");
  if (log !== undefined && prefix !== undefined) call.fail("specify either LOG or --prefix");
  const warn = async (log: string, { name, warning }: Schedule): Promise<void> => {
    if (warning !== undefined) await output.note(`warning: schedule ${name} of ${log}: ${warning}`);
  };
  return withNode(call, async (carillon) => {
    if (log !== undefined) {
      const schedules = await (carillon.log(log) as JobLog).schedules(timeoutOf(call));
      await output.list(schedules, scheduleHeadings, scheduleCells);
      for (const one of schedules) await warn(log, one);
      return exits.fine;
    }
    const pages = await pagesOf(carillon, { ...timeoutOf(call), prefix, schedules: true });
    const schedules = pages.flatMap(({ schedules = [] }) => schedules);
    await output.list(schedules, ["LOG", ...scheduleHeadings], (one) => [one.log, ...scheduleCells(one)]);
    for (const one of schedules) await warn(one.log, one);
    return await finishPages(call, pages);
  });
}

async function pagesOf(carillon: Inventory, options: QueuesOptions): Promise<QueuePage[]> {
  const pages = [await carillon.queues(options)];
  for (let cursor; (cursor = pages.at(-1)!.cursor) !== null;) {
    pages.push(await carillon.queues({ ...options, cursor }));
  }
  return pages;
}

async function finishPages(call: Call, pages: readonly QueuePage[]): Promise<number> {
  const exit = await finish(call, [...new Set(pages.flatMap(({ unavailable }) => unavailable))]);
  if (!pages.some(({ unconfirmed }) => unconfirmed)) return exit;
  await call.output.note(
    "The list may lack recent logs or jobs, since no quorum has confirmed this node's list of logs, or a log is blocked; run: carillon doctor",
  );
  return exits.failed;
}

function scheduleCells({ name, everyMs, cron, timeZone = "-", nextAtMs, lastAtMs }: Schedule): string[] {
  const last = lastAtMs === undefined ? "-" : timeText(lastAtMs);
  return [name, cron ?? `every ${everyMs! / 1_000}s`, timeZone, timeText(nextAtMs), last];
}

function counts({ name, waiting, leased, done, retried, failed, needed }: ConsumerInfo): (string | number)[] {
  return [name, waiting, leased, done, retried, failed, needed];
}

/** A script must not take a partial list for the whole. */
async function finish({ output }: Call, unavailable: readonly string[]): Promise<number> {
  if (unavailable.length === 0) return exits.fine;
  await output.note(
    `The list lacks these groups, which are unavailable: ${unavailable.join(", ")}`,
  );
  return exits.failed;
}
