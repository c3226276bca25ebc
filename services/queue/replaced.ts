/** Detects that a job was replaced while it ran. It is retried nevertheless, so its older value may be applied last. */
import { CarillonError } from "../../core/errors.ts";
import type { Job, Queue } from "../api.ts";
import type { After } from "../call/activities.ts";

/** The job's lease is not renewed meanwhile. */
const lookupMsMax = 1_000;

const reports: WeakSet<Error> = new WeakSet();

/** Resolves to the error to report, or to null. A lookup that fails proves nothing. */
export function checkReplaced(
  jobs: Queue["jobs"],
  job: Job,
  { after, leaseMs }: { readonly after: After; readonly leaseMs: number },
): Promise<CarillonError | null> {
  const timeoutMs = Math.ceil(Math.min(lookupMsMax, leaseMs / 4));
  return new Promise((resolve) => {
    const cancel = after(timeoutMs, () => resolve(null));
    (async () => {
      const page = await jobs({ consumer: job.consumer, id: job.appendedId, timeoutMs });
      return page.jobs.some(({ key }) => key === job.key) ? null : replaced(job);
    })().then(resolve, () => resolve(null)).finally(cancel);
  });
}

export function reportsReplacement(error: Error): boolean {
  return reports.has(error);
}

function replaced({ log, offset, id, appendedId }: Job): CarillonError {
  const error = new CarillonError(
    "check-failed",
    `Cannot drop record ${offset} of log "${log}": its id ${JSON.stringify(appendedId)} was replaced ` +
      "or cancelled while it ran. It will still be retried, possibly after its replacement; " +
      "let the handler check that its value is current",
    { facts: { log: log!, job: id } },
  );
  reports.add(error);
  return error;
}
