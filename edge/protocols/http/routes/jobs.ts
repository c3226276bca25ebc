/** /v1/logs/{log}/jobs: listing jobs, and changing one by its key. */
import type { JobState } from "../../../../services/api.ts";
import { logOperations } from "../../../../services/operations/log.ts";
import { jobStates } from "../../../../services/queue/listing/list.ts";
import { jobInfoData } from "../../../formats/documents.ts";
import * as parameter from "../api/parameters.ts";
import { partOf } from "../params.ts";
import { type DeclaredRoute, route, type Routes } from "../route.ts";
import { pageReply } from "./pages.ts";

const exampleKey = "0-5d2c90ab41f07c3e88b1a6d4";

export const jobRoutes: Routes = {
  "GET /v1/logs/{log}/jobs": route({
    id: "listJobs",
    summary: "List unfinished and dead jobs, or find one",
    runs: logOperations.jobs,
    details:
      "Finished jobs are not listed. Continue while the response has a `cursor`, even if it has no jobs.",
    query: {
      consumer: parameter.text("Only the jobs of this consumer.", "mailer"),
      state: parameter.parsed(
        parameter.plain("Only the jobs in this state.", "delayed", { enum: [...jobStates] }),
        (text) => text as JobState,
      ),
      key: parameter.text("Only the job with this key.", exampleKey),
      id: parameter.text("Only the newest job that was appended with this id.", "order-7"),
      limit: parameter.number("The maximum number of jobs; 100 by default.", 100, 1, 1_000),
      cursor: parameter.text("The `cursor` of the previous page.", "bWFpbGVyIDAgMCAwIA"),
    },
    answers: {
      200: {
        description: "Jobs by consumer, state and due time.",
        body: { json: "JobPage", cbor: "JobPage" },
      },
    },
    errors: ["not-found"],
    curl: "curl 'localhost:4100/v1/logs/audit/jobs?state=waiting'",
    returnsData: true,
    async serve({ log, options, given, server, format }) {
      const { jobs, ...rest } = await log.jobs({ ...options, ...given });
      return await pageReply(server.slices, format, "jobs", jobs, (job) => jobInfoData(format, job), rest);
    },
  }),
  "POST /v1/logs/{log}/jobs/{job}/run": changing(
    "runJob",
    "Run a delayed or backing-off job now",
    "POST",
    "/run",
  ),
  "POST /v1/logs/{log}/jobs/{job}/replay": changing(
    "replayJob",
    "Deliver one dead job again",
    "POST",
    "/replay",
  ),
  "DELETE /v1/logs/{log}/jobs/{job}": changing(
    "cancelJob",
    "Cancel the job with this key, or discard its dead letter",
    "DELETE",
    "",
  ),
};

function changing(
  call: "runJob" | "replayJob" | "cancelJob",
  summary: string,
  method: string,
  path: string,
): DeclaredRoute {
  return route({
    id: `${call}ByKey`,
    summary,
    runs: logOperations[call],
    refuses: {
      ...parameter.noConditions("there is no version"),
      "idempotency-key": "after an error, read the job's state instead",
    },
    answers: {
      200: {
        description:
          "`changed` is false if the job's `state` does not allow it. A finished or unknown job has none.",
        body: { json: "JobChanged" },
      },
    },
    errors: ["not-found"],
    curl: `curl -X ${method} localhost:4100/v1/logs/audit/jobs/${exampleKey}${path}`,
    serve: async (routed) =>
      routed.answer(await routed.log[call](partOf(routed.request.url, 4), routed.options)),
  });
}
