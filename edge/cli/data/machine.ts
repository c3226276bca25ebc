/** carillon machine: inspects the partitions of state machines, and records an operator's decisions. It uses only their logs. */
import { CarillonError } from "../../../core/errors.ts";
import type { Carillon, LogsOptions } from "../../../services/api.ts";
import { acceptReplay, skipCommand } from "../../state_machine/decisions.ts";
import { explanationOf, operandOf, showCommand } from "../../state_machine/explanations.ts";
import { logsOf, parseRecord } from "../../state_machine/records.ts";
import {
  partitionOf,
  type PartitionStatus,
  partitionStatus,
  readStatus,
} from "../../state_machine/status.ts";
import { hasCode } from "../../util/errors.ts";
import { printable } from "../../util/escape.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

const pageLogs = 1_000;
const concurrency = 32;
const noticesShown = 5;

export function list(call: Call): Promise<number> {
  const { output } = call;
  const options = timeoutOf(call);
  return withNode(call, async (carillon) => {
    let exit: number = exits.fine;
    const omit = async (what: string, error: unknown): Promise<null> => {
      if (!(error instanceof CarillonError)) throw error;
      exit = exits.unavailable;
      await output.note(`warning: the list omits ${what}. ${error.message}`);
      return null;
    };
    const names = await candidates(carillon, options).catch(async (error: unknown) => {
      if (!hasCode(error, "no-quorum", "unreachable", "timeout")) throw error;
      const reachable = await candidates(carillon, { ...options, consistency: "local" });
      await omit("the partitions of groups that do not respond", error);
      return reachable;
    });
    const found: (PartitionStatus | null)[] = [];
    const queue = names.entries();
    await Promise.all(Array.from({ length: concurrency }, async () => {
      for (const [at, name] of queue) {
        found[at] = await readStatus(carillon, name, options).catch((error: unknown) => omit(name, error));
      }
    }));
    await output.list(
      found.filter((status) => status !== null),
      ["PARTITION", "STATE", "VERSION", "OFFSET", "BACKLOG", "SNAPSHOT", "CAUSE"],
      (
        one,
      ) => [
        one.partition,
        one.state,
        one.version,
        one.offset,
        one.backlog,
        one.snapshotsFail ? "failing" : one.snapshotOffset,
        one.cause ?? null,
      ],
    );
    return exit;
  });
}

export async function show(call: Call): Promise<number> {
  const status = await withNode(
    call,
    (carillon) => partitionStatus(carillon, call.operands[0]!, timeoutOf(call)),
  );
  const { state, version, offset, backlog, snapshotOffset, snapshotsFail } = status;
  const rows: Row[] = [
    ["state", state],
    ["version", `${version ?? "unknown"}`],
    ["offset", `${offset}`],
    ["backlog", `${backlog}`],
    ["snapshot", `${snapshotOffset ?? "none"}${snapshotsFail ? "; later attempts have failed" : ""}`],
    ...noticeRows(status),
    ...adviceFor(status),
  ];
  const lines = rows.map(([name, text]) => call.output.human ? name.padEnd(13) + text : `${name}\t${text}`);
  await call.output.result(status, lines.join("\n"));
  return exits.fine;
}

export async function skip(call: Call): Promise<number> {
  const [partition, offset] = operandsOf(call, "OFFSET");
  const others = await decide(call, async (carillon) => {
    const options = timeoutOf(call);
    // Afterwards, a failure of this read would hide that the command is skipped.
    const { records: [stored] } = await logsOf(carillon, partition).commands.read({
      ...options,
      from: offset,
      limit: 1,
      clamp: true,
    });
    await skipCommand(carillon, partition, { offset, force: call.on("force"), ...options });
    const record = parseRecord(stored?.text() ?? "");
    return (record.kind === "command" && record.partitions || []).filter((name) => name !== partition);
  });
  const rest = others.length === 0
    ? ""
    : `, and check the state of ${others.join(", ")}, where it may be applied`;
  await call.output.result(
    { partition, offset, others },
    `skipped the command at offset ${offset} of ${partition}; start its replicas if they have stopped${rest}`,
  );
  return exits.fine;
}

export async function accept(call: Call): Promise<number> {
  const [partition, version] = operandsOf(call, "VERSION");
  const { until } = await decide(call, async (carillon, { notices, offset }) => {
    const accepted = await acceptReplay(carillon, partition, {
      version,
      force: call.on("force"),
      ...timeoutOf(call),
    });
    const waiting = new Set(
      notices.filter((one) => one.offset === offset && one.reason !== "decision").flatMap((one) =>
        one.version ?? []
      ),
    );
    if (waiting.size > 0 && !waiting.has(version)) {
      await call.output.note(
        `warning: the replicas that have reported have version ${
          [...waiting].join(" or ")
        }, not ${version}. Accepting another version replaces this decision`,
      );
    }
    return accepted;
  });
  await call.output.result(
    { partition, version, until },
    `version ${version} may replay the commands of ${partition} before offset ${until}; start a replica of it`,
  );
  return exits.fine;
}

async function candidates(carillon: Carillon, options: LogsOptions): Promise<string[]> {
  const names: string[] = [];
  let cursor: string | undefined;
  for (;;) {
    const page = await carillon.logs({ ...options, limit: pageLogs, ...cursor !== undefined && { cursor } });
    names.push(...page.flatMap(({ name }) => partitionOf(name) ?? []));
    if (page.length < pageLogs) return names;
    cursor = page.at(-1)!.name;
  }
}

type Row = readonly [name: string, text: string];

/** Omits what the partition has passed, since its advice could now do harm. A disagreement stays, because `doctor` refers to it. */
function noticeRows({ notices, offset, snapshotsFail }: PartitionStatus): Row[] {
  return notices.flatMap(({ reason, message, atMs, offset: about }, at): Row[] => {
    // A replica in a crash loop repeats itself.
    if (notices.findLastIndex((later) => later.message === message) !== at) return [];
    const text = `${atMs === undefined ? "" : `${new Date(atMs).toJSON()} `}${printable(message)}`;
    if (reason === "decision") return [["decision", text]];
    if (reason === "snapshot-failed" ? snapshotsFail : about >= offset) return [["notice", text]];
    return reason === "diverged"
      ? [["earlier", `(the partition has continued since; skip or accept nothing for this) ${text}`]]
      : [];
  }).slice(-noticesShown);
}

function adviceFor(status: PartitionStatus): Row[] {
  const { partition, cause, offset, threwAt, awaits = [] } = status;
  if (cause === undefined) return [];
  const { why, outlook } = explanationOf(cause, status);
  const rows: Row[] = [
    ["cause", `${cause}: ${why}; ${outlook}`],
    ...awaits.map((name): Row => ["next", showCommand(name)]),
  ];
  if (threwAt !== undefined) {
    rows.push(["command", `carillon log read --from ${threwAt} --limit 1 ${operandOf(partition)}/commands`]);
    // If a replay has failed, the waiting command is not the cause.
    if (threwAt === offset) rows.push(["last resort", "carillon machine skip --help"]);
  }
  if (cause === "version" || cause === "diverged") {
    rows.push(["last resort", "carillon machine accept --help"]);
  }
  return [...rows, ["see", "docs/operating/troubleshooting.md#a-state-machine-has-stopped"]];
}

function operandsOf(call: Call, name: string): [partition: string, number: number] {
  const [partition, text] = call.operands as [string, string];
  if (!/^\d{1,15}$/.test(text)) call.fail(`${name} must be a whole number, not "${text}"`);
  return [partition, Number(text)];
}

/** A mistyped name must not append to logs that only look like those of a partition. */
function decide<T>(
  call: Call,
  decision: (carillon: Carillon, status: PartitionStatus) => Promise<T>,
): Promise<T> {
  return withNode(call, async (carillon) => {
    const status = await partitionStatus(carillon, call.operands[0]!, timeoutOf(call));
    return await decision(carillon, status);
  });
}
