/** Makes a long-running command report Ctrl-C with a message instead of exiting silently. */
import { CarillonError } from "../../../core/errors.ts";
import type { Call } from "../command.ts";

/**
 * Throws `cancelled` on a signal. The caller then aborts `work` by closing its client. `rest` is appended to the
 * message and tells the user how to continue.
 */
export async function interruptible<T>(
  { system }: Call,
  what: string,
  work: () => Promise<T>,
  rest = "",
): Promise<T> {
  let off = (): void => {};
  const interrupted = new Promise<never>((_, reject) => {
    off = system.onSignals(() =>
      reject(new CarillonError("cancelled", `Cannot finish ${what}: it was interrupted${rest}`))
    );
  });
  try {
    return await Promise.race([work(), interrupted]);
  } finally {
    off();
  }
}
