/** Validates and applies the acknowledgement of a job in a transaction (docs/design/transactions.md#jobs). */
import type { Position } from "../../../core/position.ts";
import type { Draft } from "../parking/parked.ts";
import { opSettleV3 } from "../queue/command.ts";
import { countLetter } from "../queue/letters.ts";
import type { QueueMachine } from "../queue/machine.ts";
import { applyDisposition } from "../queue/settle.ts";
import { consumerKey } from "../queue/state.ts";
import type { Operation } from "./command.ts";

type DoneOperation = Operation & { readonly kind: "done" };

/** Shows in a result that the transaction has changed something. No operation has this number. */
export const settled = { kind: "settled", number: 0xfffe } as const;

/** A failure is accepted until the job is redelivered, as in a settlement. An acknowledgement needs a lease that still runs. */
export function holdsJob(
  queues: QueueMachine,
  { major }: Position,
  operation: DoneOperation,
  draft: Draft | null,
): boolean {
  const { key, consumer: name, offset, lease, failures } = operation;
  const consumer = queues.consumer(key, name);
  if (consumer === undefined || draft?.(draftNameOf(operation)) !== undefined) return false;
  const open = consumer.open.get(offset) ?? queues.jobs(key).waiting(name, consumer, offset);
  if (open?.lease !== lease) return false;
  return failures !== "" || !open.isBack && open.due > major;
}

/** Requires `holdsJob`. */
export function endJob(queues: QueueMachine, position: Position, operation: DoneOperation): void {
  const { key, consumer: name, offset, lease, failures } = operation;
  queues.change(position, key, (target) => {
    const consumer = target.state.consumers.edit(consumerKey(key, name))!;
    const settling = { op: opSettleV3, name, consumer, deadLetterLog: "" };
    if (failures === "") return void applyDisposition(target, settling, { kind: "done", offset, lease });
    applyDisposition(target, settling, {
      kind: "fail",
      offset,
      lease,
      record: { type: "", bytes: new Uint8Array(0) },
    });
    countLetter(target, name, failures, null);
  });
}

/** A draft has an entry of this name once the job has ended. */
export function draftNameOf({ key, consumer, offset }: DoneOperation): string {
  return `j${key}\0${consumer}\0${offset}`;
}

/** Whether it depends on the jobs that no worker holds, which a draft does not show. */
export function readsWaitingJobs(operation: Operation): boolean {
  return operation.kind === "cancel" || operation.kind === "done" && operation.failures !== "";
}
