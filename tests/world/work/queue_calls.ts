/** Calls on one queue, for the workloads that list jobs. */
import type { CallOptions, Queue } from "../../../services/api.ts";
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import type { Expected } from "../check/errors.ts";
import type { Client, Reply } from "../client.ts";
import type { World } from "../world.ts";

export type QueueCall<T> = (queue: Queue, options: CallOptions) => Promise<T>;

export function askQueue<T>(
  client: Client,
  log: string,
  call: QueueCall<T>,
  expects?: Expected,
): Promise<Reply<T>> {
  return client.ask((api) => call(api.log(log) as Queue, { timeoutMs: client.timeoutMs }), expects);
}

/** Repeats the call until it succeeds. */
export async function insistOn<T>(client: Client, log: string, call: QueueCall<T>): Promise<T> {
  for (;; await client.pause(20)) {
    const reply = await askQueue(client, log, call);
    if (reply.ok) return reply.value;
  }
}

/** What a call that fails jobs may get if it begins now: with `async`, a dead letter in another group awaits the upgrade. */
export function refusalsOfLetters({ plan, upgrade, machines, coverage }: World): Expected {
  const isUpgrading = plan.upgradedAt !== undefined &&
    (!upgrade.isOver ||
      machines.values().some(({ incarnation }) =>
        (incarnation?.services?.commandLevel() ?? currentLevel) < currentLevel
      ));
  if (!isUpgrading || plan.durability !== "async") return [];
  return [({ code, details }) => {
    const isRefusal = code === "no-quorum" && "failures" in details &&
      "nodes" in details;
    if (isRefusal) coverage.add("jobs: dead letters that await the upgrade");
    return isRefusal;
  }];
}
