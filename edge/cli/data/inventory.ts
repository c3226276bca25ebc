/** carillon usage and queue ls. */
import type { Amounts, ConsumerInfo, Usage } from "../../../services/api.ts";
import { amountNames, amountTexts } from "../../health/usage_text.ts";
import { span } from "../../util/units.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

const usageHeadings = ["PREFIX", "REGION", "KEYS", "BYTES", "KEY MEMORY", "LOGS", "RANGES"];
const consumerHeadings = ["CONSUMER", "WAITING", "LEASED", "DONE", "RETRIED", "FAILED", "NEEDS FROM"];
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
      return exits.fine;
    }
    const options = { ...timeoutOf(call), prefix };
    const pages = [await carillon.queues(options)];
    for (let cursor; (cursor = pages.at(-1)!.cursor) !== null;) {
      pages.push(await carillon.queues({ ...options, cursor }));
    }
    await output.list(
      pages.flatMap(({ consumers }) => consumers),
      ["LOG", ...consumerHeadings, ...moreHeadings],
      (one) => [one.log, ...counts(one), ...more(one)],
    );
    if (pages.some(({ unconfirmed }) => unconfirmed)) {
      await output.note(
        "warning: no quorum has confirmed this node's list of logs, so recently created ones may be missing; run: carillon doctor",
      );
    }
    return await finish(call, [...new Set(pages.flatMap(({ unavailable }) => unavailable))]);
  });
}

function counts({ name, waiting, leased, done, retried, failed, needed }: ConsumerInfo): (string | number)[] {
  return [name, waiting, leased, done, retried, failed, needed];
}

/** A script must not take a partial list for the whole. */
async function finish({ output }: Call, unavailable: readonly string[]): Promise<number> {
  if (unavailable.length === 0) return exits.fine;
  await output.note(
    `The list lacks these groups, which are unavailable or run an earlier release: ${unavailable.join(", ")}`,
  );
  return exits.failed;
}
