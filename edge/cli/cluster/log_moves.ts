/** carillon log move and log cancel. */
import { type LogSelection, selectionsOverlap } from "../../../services/log/selection.ts";
import type { ClusterConfig, LogMoveStatus, MovedLogs } from "../../admin/api.ts";
import { logsText } from "../../cluster/changes/log_moves.ts";
import { isPending } from "../../cluster/status/move_status.ts";
import { targetsCalled } from "../../cluster/regions/owner.ts";
import { groupCalled } from "../../cluster/regions/view.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { change } from "./cluster.ts";
import { erasureNote, type Outcome } from "./cluster_outcomes.ts";
import { pinOption } from "./shards.ts";

export function moveLogs(call: Call): Promise<number> {
  const [group] = call.operands as [string];
  const logs = askedLogs(call);
  if (Object.keys(logs).length === 0) {
    call.fail("name a LOG, or select logs with --prefix or --source");
  }
  const own = (config: ClusterConfig): readonly LogMoveStatus[] => logMovesTo(config, group, logs);
  return change(
    call,
    async (admin, options) =>
      admin.moveLogs(group, logs, { ...options, ...await pinOption(call, admin, group) }),
    (_, asked) =>
      own(asked).length === 0
        ? { done: `No logs have to move to group ${group}` }
        : logsMoved(call, group, logs),
    async ({ output }, config) => {
      for (const { description } of own(config)) await output.line(description);
      if (own(config).length === 0) await output.line("no logs have to move");
    },
    (now, asked) => pendingAmong(now, own(asked)),
  );
}

export function cancelLogMoves(call: Call): Promise<number> {
  const [group] = call.operands as [string];
  const logs = askedLogs(call);
  const own = (config: ClusterConfig): readonly LogMoveStatus[] => logMovesTo(config, group, logs);
  return change(
    call,
    (admin, options) => admin.cancelLogMoves(group, logs, options),
    (_, asked) => ({
      done: own(asked).length === 0
        ? `None of these logs are moving to group ${group}; carillon log ls shows where they are`
        : `Cancelled the move. Logs that had finished copying stay in group ${group}; carillon log ls shows where each is`,
    }),
    async ({ output }, config) => {
      for (const { description } of own(config)) await output.line(description);
    },
    (now, asked) => pendingAmong(now, own(asked)),
  );
}

export function logMovesTo(config: ClusterConfig, group: string, logs: MovedLogs): readonly LogMoveStatus[] {
  const source = logs.source === undefined ? undefined : groupCalled(config, logs.source);
  return (config.logMoves ?? []).filter((move) =>
    targetsCalled(config, group).includes(move.target) && move.source === (source ?? move.source) &&
    selectionsOverlap(selectionOf(move), selectionOf(logs))
  );
}

/** The sentences of those `moves` that are worth waiting for. */
export function pendingAmong(
  { logMoves = [] }: ClusterConfig,
  moves: readonly LogMoveStatus[],
): readonly string[] {
  return logMoves.filter((move) => isPending(move) && moves.some(({ number }) => number === move.number))
    .map(({ description }) => description);
}

/** A move that has ended may have been cancelled by another command. A dry run shows whether any logs are left. */
export async function logsMoved(call: Call, group: string, logs: MovedLogs): Promise<Outcome> {
  let left: LogMoveStatus | undefined;
  await withNode(call, async ({ admin }) => {
    const config = await admin.moveLogs(group, logs, { ...timeoutOf(call), dryRun: true });
    left = logMovesTo(config, group, logs).find(({ state }) => state === "moving");
    return exits.fine;
  });
  if (left === undefined) {
    return { done: `Moved ${logsText(selectionOf(logs))} to group ${group}`, note: erasureNote };
  }
  return {
    failed:
      `Some of the logs are still in group ${left.source}: the move was cancelled, or they are new; carillon log ls shows them`,
  };
}

function selectionOf({ name, prefix = "" }: Pick<MovedLogs, "name" | "prefix">): LogSelection {
  return name === undefined ? { prefix } : { name };
}

function askedLogs(call: Call): MovedLogs {
  const logs = { name: call.operands[1], prefix: call.text("prefix"), source: call.text("source") };
  if (logs.name !== undefined && logs.prefix !== undefined) call.fail("LOG cannot be combined with --prefix");
  return Object.fromEntries(Object.entries(logs).filter(([, given]) => given !== undefined));
}
