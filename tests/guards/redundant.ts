/** The guards whose removal no test can notice, by their key (guard.ts), each with the reason. */
export const redundant: Readonly<Record<string, string>> = {
  "edge/cluster/controllers/move_driver.ts tasks: !hasSteps(document)":
    "Without steps, the loops find nothing but a job of a newer document, which may be settled at any time. It saves building the view.",
  "edge/cluster/changes/move_jobs.ts advanceJobs: moveJobs.length === 0":
    "Without jobs, the loop is empty and the same document is returned. It saves a pass over the moves.",
  "edge/state_machine/call.ts fail: !this.#end()":
    "The promise of a call that has ended is settled, so rejecting it does nothing. The guard only saves building the error.",
};
