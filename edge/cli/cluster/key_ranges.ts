/** carillon keys …: which group orders which keys, and the commands that change it. */
import type { KeyRange } from "../../../core/topology.ts";
import { rangesShownMax, rangesWithin } from "../../cluster/document/range_lists.ts";
import { overlap } from "../../cluster/document/ranges.ts";
import { storedRange } from "../../protocols/facades/deno/keys.ts";
import type { ClusterConfig, LogMoveStatus, MoveJobStatus, MoveRange, MoveStatus } from "../../admin/api.ts";
import { endsHistory, isPending, pendingMoves } from "../../cluster/status/move_status.ts";
import { prefixRange } from "../../cluster/document/prefixes.ts";
import { targetsCalled } from "../../cluster/regions/owner.ts";
import { groupCalled } from "../../cluster/regions/view.ts";
import { change, type Submit, warnOfHistory } from "./cluster.ts";
import {
  type IsOwn,
  type Judge,
  keysMerged,
  keysMoved,
  keysSplit,
  movesCancelled,
  type Outcome,
} from "./cluster_outcomes.ts";
import { logMovesTo, logsMoved, pendingAmong } from "./log_moves.ts";
import { pinOption } from "./shards.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

export function keys(call: Call): Promise<number> {
  return withNode(call, async (carillon) => {
    const config = await carillon.admin.config(timeoutOf(call));
    const [prefix = "", only] = [call.text("prefix"), call.text("group")];
    const groups = config.groups.filter(({ name }) =>
      only === undefined || name === groupCalled(config, only)
    );
    if (groups.length === 0) {
      call.fail(`there is no group ${JSON.stringify(only)}; carillon groups ls lists them`);
    }
    const limit = call.output.human && !call.on("all") ? rangesShownMax : Infinity;
    const { first, count } = rangesWithin(groups, prefixRange(prefix), limit);
    const ranges = first.map(({ group, range }) => ({ ...range, group: group.name }));
    if (call.output.format !== "text") await call.output.json(ranges);
    else {
      await call.output.table(
        ["FROM", "BEFORE", "GROUP"],
        ranges.map(({ from, to, group }) => [from === "" ? null : from, to, group]),
      );
      if (count > limit) {
        await call.output.note(
          `These are the first ${limit} of ${count} ranges. Select with --prefix or --group, or add --all.`,
        );
      }
      const moving = [...config.moves ?? [], ...config.logMoves ?? []].filter((move) => !isPending(move)).map(
        ({ description }) => description,
      );
      for (const sentence of new Set([...config.pending, ...moving])) {
        await call.output.note(`… ${sentence}`);
      }
    }
    return exits.fine;
  });
}

export function moveKeys(call: Call): Promise<number> {
  const [group] = call.operands as [string];
  const range = rangeOf(call);
  const prefix = call.text("prefix");
  const logsOf = (config: ClusterConfig): readonly LogMoveStatus[] =>
    prefix === undefined ? [] : logMovesTo(config, group, { prefix });
  return changeKeys(
    call,
    async (admin, given) => {
      const options = { ...given, ...await pinOption(call, admin, group) };
      const planned = await admin.moveKeys(group, askedRange(call), { ...options, dryRun: true });
      if (endsHistory(planned, range)) await warnOfHistory(call);
      return options.dryRun ? planned : await admin.moveKeys(group, askedRange(call), options);
    },
    async (now, asked) => {
      const keys = keysMoved(range, group)(now, asked);
      if ("failed" in keys || logsOf(asked).length === 0) return keys;
      const logs = await logsMoved(call, group, { prefix });
      return "failed" in logs ? logs : keys;
    },
    (move) => overlap(move, range),
    logsOf,
    (config) => jobsTo(config, group, range).filter(({ from, to }) => from === range.from && to === range.to),
  );
}

export async function cancelMoves(call: Call): Promise<number> {
  const [group] = call.operands as [string];
  const range = rangeOf(call);
  const isOwn: IsOwn = (move, config) =>
    move.state === "cancelled" && targetsCalled(config, group).includes(move.target) && overlap(move, range);
  const before = await withNode(call, ({ admin }) => admin.config(timeoutOf(call)));
  return await changeKeys(
    call,
    (admin, options) => admin.cancelMoves(group, askedRange(call), options),
    movesCancelled(group, isOwn, jobsTo(before, group, range).filter(({ moved, ranges }) => moved < ranges)),
    isOwn,
  );
}

export function splitKeys(call: Call): Promise<number> {
  const [key, group] = call.operands as [string, string];
  return changeKeys(
    call,
    (admin, options) => admin.splitKeys(key, group, options),
    keysSplit(key, group),
    having(key),
  );
}

export function mergeKeys(call: Call): Promise<number> {
  const [key] = call.operands as [string];
  return changeKeys(call, (admin, options) => admin.mergeKeys(key, options), keysMerged(key), having(key));
}

/** Waits for the moves that `isOwn` picks from the response, and for no others. */
function changeKeys(
  call: Call,
  submit: Submit,
  judge: (...configs: Parameters<Judge>) => Outcome | Promise<Outcome>,
  isOwn: IsOwn,
  logsOf: (config: ClusterConfig) => readonly LogMoveStatus[] = () => [],
  jobsOf: (config: ClusterConfig) => readonly MoveJobStatus[] = () => [],
): Promise<number> {
  const awaited = (now: ClusterConfig, asked: ClusterConfig): readonly string[] => {
    const { moves = [] } = now;
    const numbers = (asked.moves ?? []).filter((move) => isOwn(move, asked)).map(({ number }) => number);
    const jobs: (number | undefined)[] = jobsOf(asked).map(({ number }) => number);
    const own = pendingMoves({
      moves: moves.filter(({ number, job }) => numbers.includes(number) || jobs.includes(job)),
      logMoves: now.logMoves?.filter(({ job }) => jobs.includes(job)) ?? [],
      moveJobs: now.moveJobs?.filter(({ number }) => jobs.includes(number)) ?? [],
    });
    return [...new Set([...own, ...pendingAmong(now, logsOf(asked))])];
  };
  const show = async ({ output }: Call, config: ClusterConfig): Promise<void> => {
    const moves = config.moves?.filter((move) => isOwn(move, config));
    const jobs = jobsOf(config).filter(({ ranges }) => ranges > 1 || ranges > 0 && moves?.length === 0);
    const sentences = (jobs.length > 0 ? jobs : moves)?.map(({ description }) => description) ??
      config.pending;
    for (const sentence of sentences.length > 0 ? sentences : ["no keys have to move"]) {
      await output.line(sentence);
    }
    for (const { description } of logsOf(config)) await output.line(description);
  };
  return change(call, submit, judge, show, awaited);
}

function jobsTo(config: ClusterConfig, group: string, range: KeyRange): readonly MoveJobStatus[] {
  return (config.moveJobs ?? []).filter((job) =>
    targetsCalled(config, group).includes(job.target) && overlap(job, range)
  );
}

function having(key: string): (move: MoveStatus) => boolean {
  return (move) => overlap(move, { from: key, to: `${key}\0` });
}

function askedRange(call: Call): MoveRange {
  const prefix = call.text("prefix");
  return prefix === undefined ? rangeOf(call) : { prefix };
}

function rangeOf(call: Call): KeyRange {
  const [from, before, prefix, path] = ["from", "before", "prefix", "deno"].map((flag) => call.text(flag));
  if (path !== undefined) {
    if ((from ?? before ?? prefix) !== undefined) call.fail("--deno cannot be combined with another range");
    return storedRange(path);
  }
  if (prefix === undefined) return { from: from ?? "", to: before ?? null };
  if ((from ?? before) !== undefined) call.fail("--prefix cannot be combined with --from or --before");
  return prefixRange(prefix);
}
