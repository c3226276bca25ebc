/** Refuses a runtime that is too old. npm only warns about `engines`, and the first use of base64 may be within a write. */
import { CarillonError } from "../../core/errors.ts";

/** `toBase64` is the newest built-in that the product calls. */
export function checkStandardLibrary(): void {
  if ("toBase64" in Uint8Array.prototype) return;
  throw new CarillonError(
    "config",
    "Cannot run here: the runtime lacks toBase64; use Node 26 or later, or a current browser",
  );
}
