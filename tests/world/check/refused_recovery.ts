/** A recovery that the manual allows must be accepted, once the nodes have had time to tell which of them are lost. */
import type { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";

/** A link gives up a silent connection within 5 s, and dials again within 1 s. Then heartbeats report the losses. */
const noticeMs: Millis = 7_000;

/** `calmMs`: for how long all remaining nodes had been up, without a partition, when the command began. */
export function judgeFailedRecovery({ code, message }: CarillonError, calmMs: Millis): void {
  demand(
    code !== "bad-request" || calmMs < noticeMs && excused("early-recovery"),
    "recovery",
    () => `a recovery is refused after ${Math.round(calmMs)} ms without a fault: ${message}`,
  );
}
