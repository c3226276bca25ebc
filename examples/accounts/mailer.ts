/** The worker of a region's job queue. Any number of them may run; they share the jobs. */
import type { Queues, Worker } from "@carillon/carillon";

export interface Mail {
  readonly to: string;
  readonly text: string;
}

/** Delivery is at-least-once, so `send` gets the job's key, by which it can drop duplicates. */
export function mailer(
  carillon: Queues,
  region: string,
  send: (mail: Mail, key: string) => Promise<void> | void,
): Worker {
  // A mail that cannot be sent is retried with back-off. After five attempts, it moves to the log REGION/mails-failed.
  return carillon.log(`${region}/mails`).work(
    "mailer",
    (job) => send(job.json<Mail>(), job.key),
    {
      onError: (error) => console.error(`${region}: ${error}`),
    },
  );
}
