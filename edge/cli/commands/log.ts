/** Commands for logs and for messages. */
import { reasonOf, reworded } from "../../../core/reasons.ts";
import type { LogInfo } from "../../../services/api.ts";
import { retentionText } from "../../../services/log/amounts.ts";
import type { Call, Command, Flag } from "../command.ts";
import { onNode } from "../data/on_node.ts";
import { groupsOf } from "../data/operands.ts";
import { size, timeText } from "../io/content.ts";
import type { Output } from "../io/output.ts";
import {
  after,
  consistency,
  group,
  idempotencyKey,
  limits,
  lines,
  log,
  maxStaleness,
  type,
  value,
} from "./data_flags.ts";
import { waitForErasure } from "./flags.ts";

const generation: Flag = {
  name: "generation",
  value: "N",
  help:
    "fail unless the log still has this generation (see `log info --json`), which changes if it is recreated",
};
export const insist: Flag = {
  name: "insist",
  help: "drop unfinished and dead jobs too, instead of refusing",
};
const groups = { name: "GROUPS", help: "comma-separated group names" };

export const logCommands: readonly Command[] = [
  {
    words: ["log", "create"],
    summary: "create a log; an existing log is left unchanged unless it is empty",
    operands: [log],
    flags: [group, ...limits],
    examples: [
      "log create audit",
      "log create orders --group fra",
      "log create clicks --max-age 7d --max-bytes 10GB  # keeps what is within both limits",
    ],
    notes: [
      "For a work queue, use `carillon queue create`: without a consumer, retention takes a job for a plain record, unless it has a delay or an id.",
    ],
    ...onNode(async ({ carillon, operands: [name], options, output }) => {
      const info = await carillon.log(name).create(options);
      const kept = info.retention === undefined ? "" : `, keeps ${retentionText(info.retention)}`;
      const verb = info.created ? "created" : "found";
      await output.result(
        info,
        `${verb} ${info.name} in group ${info.group}, next offset ${info.next}${kept}`,
      );
    }),
  },
  {
    words: ["log", "retain"],
    summary: "set the retention of a log, replacing all previous limits",
    operands: [log],
    flags: [...limits, { name: "everything", help: "keep all records from now on" }],
    examples: ["log retain clicks --max-age 30d", "log retain clicks --everything"],
    ...onNode(async ({ call, carillon, operands: [name], options: { retention, ...options }, output }) => {
      if ((retention === undefined) !== call.on("everything")) {
        call.fail(
          `specify either --everything or limits: ${limits.map(({ name }) => `--${name}`).join(", ")}`,
        );
      }
      await describe(output, await carillon.log(name).retain(retention ?? null, options));
    }),
  },
  {
    words: ["log", "append"],
    summary: "append records; without RECORD, append each line of standard input",
    operands: [log, {
      name: "RECORD",
      help: "several records are appended atomically; - reads one record from standard input",
      optional: true,
      many: true,
    }],
    flags: [
      { name: "expect", value: "OFFSET", help: "only if the first record gets this offset" },
      {
        name: "also",
        value: "LOG",
        many: true,
        help: "atomically append the same records to this log too",
      },
      { name: "create", help: "create the log if it does not exist" },
      {
        name: "delay",
        value: "TIME",
        help: "deliver the records to queue workers only after this time",
      },
      { name: "due-at", value: "DATE", help: "deliver them at this time, such as 2030-01-31T09:30:00Z" },
      { name: "id", value: "ID", help: "name the job; it replaces a waiting job with this id" },
      type,
      idempotencyKey,
    ],
    client: true,
    examples: [
      "log append audit 'ada logged in'",
      "log append audit < events.ndjson  # every line is a record",
      "log append audit 'paid' --also billing  # to both or to neither",
      "log append jobs 'remind ada' --delay 1h",
    ],
    run: async (call) => (await import("../data/log.ts")).append(call),
  },
  {
    words: ["log", "read"],
    summary: "print the records of a log",
    operands: [log],
    flags: [
      {
        name: "from",
        value: "OFFSET",
        help: "start at an offset, or at tail-N for the last N records (default: the oldest record)",
      },
      { name: "limit", short: "n", value: "N", help: "print at most N records (default: all)" },
      { name: "bytes", value: "N", help: "stop after the page of records that reaches N bytes in total" },
      { name: "clamp", help: "if the offset is out of range, start at the nearest record" },
      {
        name: "jobs",
        help:
          "export the log with its consumers and all its jobs, for `log import`; needs the rights read and manage",
      },
      {
        name: "records-only",
        help: "with --ndjson, print the records even if the log's jobs are not among them",
      },
      generation,
      consistency,
      after,
      maxStaleness,
    ],
    client: true,
    examples: ["log read audit", "log read audit --from tail-10", "log read audit --from 7 --limit 1"],
    run: async (call) =>
      call.on("jobs")
        ? (await import("../backup/job_export.ts")).exportJobs(call)
        : (await import("../data/log.ts")).read(call),
  },
  {
    words: ["log", "import"],
    summary: "import records from the output of `log read --ndjson` or `--jobs`, preserving their offsets",
    operands: [log, lines],
    flags: [
      { name: "append", help: "append the records at the log's tail, with new offsets" },
      { name: "group", value: "GROUP", help: "group that orders the log, if it does not exist yet" },
    ],
    client: true,
    examples: ["log import audit audit.ndjson", "log import audit more.ndjson --append"],
    run: async (call) => (await import("../backup/import.ts")).importRecords(call),
  },
  {
    words: ["log", "tail"],
    insteadOf: { after: "use --from OFFSET", since: "use --from OFFSET" },
    summary: "print the last records, then follow the log until interrupted",
    operands: [log],
    flags: [
      { name: "from", value: "OFFSET", help: "start at an offset, or at tail-N (default: tail-10)" },
      generation,
      { name: "count", short: "n", value: "N", help: "stop after N records" },
    ],
    client: true,
    examples: [
      "log tail audit",
      "log tail audit --from 0 | jq .",
      "log tail audit --from tail-0 --count 1  # wait for the next record",
    ],
    run: async (call) => (await import("../data/log.ts")).tail(call),
  },
  {
    words: ["log", "trim"],
    summary: "delete all records before an offset",
    operands: [log, { name: "OFFSET", help: "the first record to keep" }],
    flags: [insist, idempotencyKey],
    examples: ["log trim audit 1000"],
    ...onNode(async ({ call, carillon, operands: [name, offset], options, output }) => {
      if (!/^\d{1,15}$/.test(offset)) call.fail(`OFFSET must be a whole number, not "${offset}"`);
      await describe(
        output,
        await dropping(call, (insist) => carillon.log(name).trim(Number(offset), { ...options, insist })),
      );
    }),
  },
  {
    words: ["log", "ls"],
    summary: "list all logs",
    examples: ["log ls"],
    ...onNode(async ({ carillon, options, output }) =>
      output.list(await carillon.logs(options), headings, row)
    ),
  },
  {
    words: ["log", "info"],
    summary: "print a log's group, first and next offset, size, retention and oldest record time",
    operands: [log],
    examples: ["log info audit"],
    ...onNode(async ({ carillon, operands: [name], options, output }) =>
      describe(output, await carillon.log(name).info(options))
    ),
  },
  {
    words: ["log", "delete"],
    summary: "delete a log with all its records",
    operands: [log],
    flags: [insist, {
      ...idempotencyKey,
      help: "identifies this deletion, so that repeating the command does not delete a log created since",
    }],
    examples: ["log delete audit"],
    ...onNode(async ({ call, carillon, operands: [name], options, output }) => {
      const deleted = await dropping(call, (insist) => carillon.log(name).delete({ ...options, insist }));
      await output.result(deleted, deleted.existed ? `deleted ${name}` : `there was no log ${name}`);
    }),
  },
  {
    words: ["log", "purge"],
    summary: "erase the deleted and trimmed records of a log from the disks",
    operands: [log],
    flags: [waitForErasure],
    examples: ["log purge audit"],
    notes: [
      "Current records stay: delete or trim the log first. Its dead-letter log needs a purge of its own.",
      "This is a purge of the key with the log's name, and needs the right purge on that key.",
    ],
    ...onNode(async (connected) => await (await import("../data/purge.ts")).purgeLog(connected)),
  },
];

export const multicastCommands: readonly Command[] = [
  {
    words: ["multicast", "send"],
    summary: "send a message to one or more groups; all listeners receive messages in the same order",
    operands: [groups, value],
    flags: [type, idempotencyKey],
    examples: ["multicast send fra 'hello'", "multicast send fra,iad 'hello both'"],
    ...onNode(async ({ call, carillon, value, options, output }) => {
      const sent = await carillon.multicast(groupsOf(call), await value(), options);
      await output.result(sent, sent.position);
    }),
  },
  {
    words: ["multicast", "listen"],
    summary: "print the messages sent to any of these groups, in merged order, until interrupted",
    operands: [groups],
    flags: [
      {
        name: "after",
        value: "POSITION",
        help: "start after this position, or at the oldest message with `start` (default: only new messages)",
      },
      { name: "count", short: "n", value: "N", help: "stop after N messages" },
    ],
    insteadOf: {
      from: "use --after POSITION, or --after start for the oldest message",
      since: "use --after POSITION, or --after start for the oldest message",
      limit: "use --count N",
    },
    client: true,
    examples: ["multicast listen fra,iad", "multicast listen fra --after start --count 10 --ndjson"],
    run: async (call) => (await import("../data/multicast.ts")).listen(call),
  },
];

/** Passes --insist to a call that may drop jobs, and names that flag in its refusal. */
export function dropping<T>(call: Call, run: (insist: boolean) => Promise<T>): Promise<T> {
  return run(call.on("insist")).catch((error) => {
    if (reasonOf(error)?.kind !== "still-needed") throw error;
    throw reworded(error, { remark: ". Nothing was changed. To drop jobs, add --insist" });
  });
}

const headings = ["LOG", "GROUP", "FIRST", "NEXT", "SIZE", "KEEPS", "SINCE"];

function row(log: LogInfo): (string | number)[] {
  const { firstAtMs } = log;
  const since = firstAtMs === undefined ? "-" : timeText(firstAtMs);
  const keeps = retentionText(log.retention) +
    (log.retention && log.awaitsConsumer ? " (suspended: no consumer)" : "");
  return [log.name, log.group, log.first, log.next, size(log.bytes), keeps, since];
}

function describe(output: Output, log: LogInfo): Promise<void> {
  return output.format === "text" ? output.table(headings, [row(log)]) : output.json(log);
}
