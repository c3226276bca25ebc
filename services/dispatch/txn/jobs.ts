/** Turns the steps on jobs into the operations of a command. */
import type { Times } from "../../../core/timekeeper.ts";
import type { JobOperation } from "../../machines/txn/job_command.ts";
import { storedId, timingOf } from "../../queue/delays.ts";
import { parseJobId } from "../../queue/job.ts";
import type { Step } from "../../txn/steps.ts";

/** Without `times`, the result is the same at every node, as a fingerprint must be. */
export function jobOperation(step: Step & Pick<JobOperation, "kind">, times?: Times): JobOperation {
  switch (step.kind) {
    case "done": {
      const { offset, lease } = parseJobId(step.job);
      return { kind: "done", consumer: step.consumer, offset, lease, failures: step.failures ?? "" };
    }
    case "enqueue":
      return { kind: "enqueue", timing: timingOf(step.options, times), content: step.content };
    case "cancel":
      return { kind: "cancel", id: storedId(step.id) };
  }
}
