/** The worker of a region's job queue. Any number of them may run; they share the jobs. */
import type { Carillon } from "@carillon/carillon";

export interface Mail {
  readonly to: string;
  readonly text: string;
}

/** Delivery is at-least-once, so `send` gets an id by which it can drop duplicates. */
export async function mailer(
  carillon: Carillon,
  region: string,
  send: (mail: Mail, id: string) => Promise<void> | void,
): Promise<void> {
  const onError = (error: unknown): void => console.error(`${region}: ${error}`);
  for await (const job of carillon.log(`${region}/mails`).consume("mailer", { leaseMs: 30_000, onError })) {
    try {
      await send(job.json<Mail>(), `${region}/${job.offset}`);
      await job.done();
    } catch (error) {
      // The job returns when its lease expires. After five attempts, it moves to the log REGION/mails-failed.
      onError(error);
    }
  }
}
