/**
 * Replicated, partitioned state machines. You write `apply`, `snapshot` and `restore`, and Carillon orders the commands,
 * returns the results, and brings replicas up to date. It needs only the public interface, so it runs wherever the client does.
 *
 * ```ts
 * import { open } from "@carillon/carillon";
 * import { stateMachine } from "@carillon/carillon/state-machine";
 *
 * const counter = stateMachine<number, number>(await open("http://localhost:4100"), { partitions: ["counter"] });
 * let count = 0;
 * await counter.serve<number>("counter", {
 *   rulesVersion: 1,
 *   apply: (by) => count += by,
 *   snapshot: () => [count],
 *   async restore(items) {
 *     for await (const item of items) count = item;
 *   },
 * });
 * console.log(await counter.call("counter", 5));
 * ```
 *
 * @module
 */
import { globalPlatform } from "./edge/requests/platform.ts";
import type { Logs, StateMachine, StateMachineOptions } from "./edge/state_machine/api.ts";
import { LoggedStateMachine } from "./edge/state_machine/state_machine.ts";

export type {
  Capture,
  CommandContext,
  CommandOptions,
  Items,
  Logs,
  Machine,
  Replica,
  ServeOptions,
  StateMachine,
  StateMachineOptions,
} from "./edge/state_machine/api.ts";
export { checkRestore, type CheckRestoreOptions } from "./edge/state_machine/check_restore.ts";
export {
  type PartitionNotice,
  type PartitionStatus,
  partitionStatus,
  type StallCause,
} from "./edge/state_machine/status.ts";

/** Returns a handle for serving and calling a state machine. It sends nothing, and needs no closing. */
export function stateMachine<Command = unknown, Result = unknown>(
  carillon: Logs,
  options: StateMachineOptions,
): StateMachine<Command, Result> {
  return new LoggedStateMachine<Command, Result>(carillon, options, globalPlatform);
}
