/** A queue for the tests of `log.work`, on virtual time. */
import { type JobLog, open, type RunningJob } from "../../mod.ts";
import type { Queue } from "../../services/api.ts";
import { startServer } from "../harness/server.ts";
import { elapse } from "../harness/until.ts";

type Intercept = (request: Request, pass: () => Promise<Response>) => Promise<Response>;

/** `log` belongs to the handle under test, and `own` to the node. */
export async function queue(through: string, records: number, intercept: Intercept = (_, pass) => pass()) {
  const node = await open();
  const proxy = await startServer((request) => intercept(request, async () => await node.fetch(request)));
  const carillon = through === "embedded" ? node : await open(proxy.url);
  const own = node.log("jobs");
  await own.create({ consumers: ["c"] });
  if (records > 0) await own.appendAll(Array.from({ length: records }, (_, n) => `${n}`));
  return {
    node,
    carillon,
    own,
    log: carillon.log("jobs") as Queue,
    info: () => own.consumer("c").info(),
    reasons: async () =>
      (await node.log("jobs-failed").read()).records.map((one) => one.json<{ reason: string }>().reason),
    async [Symbol.asyncDispose]() {
      await carillon.close();
      await node.close();
      await proxy[Symbol.asyncDispose]();
    },
  };
}

export const busy = (ms: number): Promise<void> => elapse(ms, "the work of a job");
export const idle = (ms: number): Promise<void> => elapse(ms, "the workers wait");
export const aborted = ({ signal }: RunningJob): Promise<never> =>
  new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
export const triesIn = async (log: JobLog): Promise<number[]> =>
  (await log.consumer("c").take({ limit: 9, waitMs: 100 })).jobs.map(({ tries }) => tries);
