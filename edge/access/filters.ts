/** Removes from lists and diagnostics the names of keys and logs that a caller must not learn. */
import type { Blocked, Erased, LogInfo, LogsOptions } from "../../services/api.ts";
import type { HistoryStatus } from "../../services/api/status.ts";
import { parseCount } from "../../services/call/arguments/parse.ts";
import type { LogVisibility } from "../../services/dispatch/inventory/inventory.ts";
import { prefixEnd } from "../../services/machines/keys.ts";
import { textBinary } from "../../services/memory/text.ts";
import type { UnmetGoal } from "../admin/api.ts";
import { describe, type NodeEvent } from "../health/event.ts";
import { anonymousQueueTexts } from "../health/queue_goals.ts";
import type { Need } from "./needs.ts";

export type Allows = (need: Need) => boolean;

const pageLogs = 1_000;
const allKeys = { resource: "keys", right: "read", from: "", to: null } as const satisfies Need;

function seesLog(allows: Allows, name: string): boolean {
  return allows({ resource: "log", right: "read", name }) ||
    allows({ resource: "log", right: "manage", name });
}

/** `limit` counts visible logs, so neither a short page nor a cursor reveals the others. */
export async function visibleLogs(
  allows: Allows,
  list: (options: LogsOptions) => Promise<readonly LogInfo[]>,
  options: LogsOptions = {},
): Promise<readonly LogInfo[]> {
  const limit = parseCount(options.limit, Infinity, Infinity, "limit");
  const visible: LogInfo[] = [];
  for (let next = options;;) {
    const page = await list({ ...next, limit: pageLogs });
    visible.push(...page.filter(({ name }) => seesLog(allows, name)));
    if (page.length < pageLogs || visible.length >= limit) return visible.slice(0, limit);
    next = { ...options, cursor: page.at(-1)!.name };
  }
}

export function logVisibility(allows: Allows): LogVisibility {
  return {
    reads: (name) => allows({ resource: "log", right: "read", name }),
    // No log has this name, so only a grant on a prefix matches it.
    covers: (prefix) =>
      seesLog(allows, `${prefix}\0`) || allows({ resource: "log", right: "append", name: `${prefix}\0` }),
  };
}

export function visibleGoal(allows: Allows, goal: UnmetGoal): UnmetGoal {
  const { subject = "", next: _, ...rest } = goal;
  const text = anonymousQueueTexts[goal.kind];
  return text === undefined || seesLog(allows, subject) ? goal : { ...rest, text };
}

/** The reported keys are not exact, so they are shown only to a caller that may read all keys. */
export function visibleBlocked<T extends Blocked>(allows: Allows, blocked: T): T {
  const logs = blocked.logs.filter((name) => seesLog(allows, name));
  return { ...blocked, keys: allows(allKeys) ? blocked.keys : [], logs };
}

/** Its warning still counts the hidden partners. */
export function visibleErased(allows: Allows, { partners = [], ...erased }: Erased): Erased {
  const visible = partners.filter((partition) => seesLog(allows, `${partition}/commands`));
  return { ...erased, ...visible.length > 0 && { partners: visible } };
}

export function visibleHistory(allows: Allows, { largest, ...history }: HistoryStatus): HistoryStatus {
  const from = textBinary(largest?.prefix ?? "");
  return largest && allows({ ...allKeys, from, to: prefixEnd(from) }) ? { ...history, largest } : history;
}

/** Null for an event that only administrators may see. */
export function visibleEvent(
  allows: Allows,
  event: NodeEvent,
): (NodeEvent & { readonly text: string }) | null {
  if (event.kind === "audit") return null;
  const visible = event.kind === "blocked" ? visibleBlocked(allows, event) : event.kind === "slow-reader"
    ? {
      ...event,
      path: event.path.replace(/^\/v1\/logs\/[^/]+/, "/v1/logs/{log}").replace(
        /^\/v1\/kv\/.+/s,
        "/v1/kv/{key}",
      ),
    }
    : event;
  return { ...visible, text: describe(visible) };
}
