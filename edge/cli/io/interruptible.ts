/** Makes a long-running command report Ctrl-C with a message instead of exiting silently. */
import { errorFrom } from "../../../core/reasons.ts";
import type { Call } from "../command.ts";

/**
 * Throws `cancelled` on a signal. The caller then aborts `work` by closing its client. `remark` is appended to the
 * message and tells the user how to continue.
 */
export async function interruptible<T>(
  { system }: Call,
  what: string,
  work: () => Promise<T>,
  remark = "",
  next?: string,
): Promise<T> {
  let off = (): void => {};
  const interrupted = new Promise<never>((_, reject) => {
    off = system.onSignals(() =>
      reject(errorFrom("cancelled", { action: `finish ${what}`, text: "it was interrupted", remark, next }))
    );
  });
  try {
    return await Promise.race([work(), interrupted]);
  } finally {
    off();
  }
}
