/** `Queue.runJob`, `replayJob` and `cancelJob`. */
import { formatPosition } from "../../../core/position.ts";
import type { CallOptions, JobChanged, JobInfo } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { checkTimed } from "../../call/time.ts";
import { orderFor, withoutConsistency } from "../../log/find.ts";
import { queueService } from "../../machines/command.ts";
import { generationOf } from "../../machines/log/command.ts";
import type { QueueResult } from "../../machines/queue/machine.ts";
import { allows, encodeChangeJob, type JobAction } from "../../machines/queue/one_job.ts";
import { clearDead } from "../dead_jobs.ts";
import { ownerOf, parseJobKey } from "../job_key.ts";
import { findJob } from "./find.ts";
import { QueueReader } from "./job_info.ts";

export async function changeJob(
  context: Context,
  log: string,
  key: string,
  action: JobAction | "replay",
  given: CallOptions | undefined,
): Promise<JobChanged> {
  const what = (): string => `${action} a job of log "${log}"`;
  checkTimed(context, what());
  const [{ offset, owner }, options] = [parseJobKey(key), withoutConsistency(given)];
  // Each repeat follows a change of the job by another caller or a worker.
  for (;;) {
    const { job, found } = await QueueReader.read(context, log, options, what, async (reader) => {
      const { found, queues } = reader;
      let job: JobInfo | null = null;
      for (const name of queues.of(found.name).keys()) {
        if (ownerOf(log, name) === owner) job ??= await findJob(context, reader, name, { key }, options);
      }
      return { job, found };
    });
    const position = formatPosition(found.replica.applied);
    if (job === null) return { changed: false, position };
    const { state, consumer } = job;
    if (state === "dead" && action !== "run") {
      const cleared = await clearDead(context, log, consumer, key, {
        ...options,
        discard: action === "cancel",
      });
      if (cleared.changed) return { ...cleared, state };
    } else if (action !== "replay" && allows(state, action)) {
      const { reply } = await orderFor<QueueResult>(context, log, {
        service: queueService,
        encode: ({ name }) => encodeChangeJob(name, consumer, offset, action),
        what,
        options: { ...options, generation: generationOf(found.name) },
      });
      if (reply.result.kind === "applied") {
        return { changed: true, state, position: formatPosition(reply.position) };
      }
    } else return { changed: false, state, position };
  }
}
