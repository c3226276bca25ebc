/** A process whose worker has failed unnoticed must not report success to its supervisor. It may serve other things, so it is not ended. */
import type { Worker } from "../../services/api.ts";

const host = globalThis as { readonly process?: { exitCode?: number | string | undefined } };
let unnoticed = 0;

/** For a worker without `onError`. A program that reads `stopped`, even after the failure, decides for itself. */
export function settingExitCode(worker: Worker): Worker {
  let isRead = false;
  let isCounted = false;
  worker.stopped.catch(() => {
    // The program's own code takes precedence.
    if (isRead || !host.process || host.process.exitCode && unnoticed === 0) return;
    isCounted = true;
    unnoticed++;
    host.process.exitCode ||= 1;
  });
  return {
    ...worker,
    get stopped() {
      if (isCounted && !isRead && --unnoticed === 0 && host.process!.exitCode === 1) {
        host.process!.exitCode = 0;
      }
      isRead = true;
      return worker.stopped;
    },
  };
}
