/** `place` and `erase` only wait for work that the cluster has recorded, so their timeouts need no fault. */
import { excused } from "../../search/excusing.ts";
import type { Facts } from "./facts.ts";

/** Whether the call has timed out after its work was recorded. That work must still end after healing. */
export function continuesInBackground({ code, kind, details }: Facts): boolean {
  return code === "timeout" &&
    (kind === "not-placed-yet" && details["isMoving"] === true ||
      kind === "not-erased-yet" && details["isErasing"] === true) &&
    excused("recorded-work");
}
