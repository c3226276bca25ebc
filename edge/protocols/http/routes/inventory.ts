/** The routes that report the usage of prefixes, and list the queues. */
import type { InventoryOptions, LargestOptions } from "../../../../services/api.ts";
import { guarded } from "../api/failures.ts";
import * as parameter from "../api/parameters.ts";
import { readOptions } from "../params.ts";
import { route, type RouteCall, type Routes } from "../route.ts";

const timeout = parameter.timeout("How long to wait for the groups.");
const common = {
  headers: parameter.timeoutHeader,
  errors: guarded,
} as const;

export const usageRoutes: Routes = {
  "GET /v1/usage/prefix": route({
    ...common,
    id: "measurePrefix",
    summary: "Measure the keys and logs of a prefix",
    details: "It needs the right `read` on the keys with the prefix.",
    query: {
      prefix: {
        ...parameter.text("The prefix of the keys and logs. It may be empty.", "tenant/42/"),
        required: true,
        missing: "Cannot measure without a prefix: specify ?prefix=",
      },
      local: parameter.flag("Reads the nearest replicas, which needs no quorum and may be stale."),
      timeout,
    },
    answers: { 200: { description: "Its usage and its quota.", body: { json: "MeasuredPrefix" } } },
    errors: [...common.errors, "timeout", "disk-full", "too-large"],
    curl: 'curl "localhost:4100/v1/usage/prefix?prefix=tenant/42/"',
    async serve(call) {
      const { prefix, local } = call.given;
      return call.answer(await call.service.usage(prefix, { local, ...limitsOf(call) }));
    },
  }),
  "GET /v1/usage/largest": route({
    ...common,
    id: "listLargestPrefixes",
    summary: "List the largest matches of a pattern",
    details: "It needs the right `read` on the keys before the first `*`. The figures may be stale." +
      " Groups that do not respond within half of `timeout` are named in `unavailable`.",
    query: {
      pattern: {
        ...parameter.text("A prefix in which `*` stands for one segment.", "user/*/"),
        required: true,
        missing: "Cannot list prefixes without a pattern: specify one, such as ?pattern=tenant/*/",
      },
      by: parameter.parsed(
        parameter.plain("What to sort by; `bytes` by default.", "keys", {
          enum: ["keys", "bytes", "keyMemory", "logs"],
        }),
        (text) => text as LargestOptions["by"],
      ),
      limit: parameter.number("The maximum number of prefixes; 20 by default.", 5, 1, 1_000),
      "stored-at": parameter.filling(
        "storedAt",
        parameter.text("Counts only the groups that this node replicates.", "n1"),
      ),
      timeout,
    },
    answers: { 200: { description: "The largest first.", body: { json: "LargestPrefixes" } } },
    curl: 'curl "localhost:4100/v1/usage/largest?pattern=tenant/*/"',
    async serve(call) {
      const { pattern, ...given } = call.given;
      return call.answer(await call.service.largest(pattern, { ...given, ...limitsOf(call) }));
    },
  }),
};

export const queueListRoutes: Routes = {
  "GET /v1/queues": route({
    ...common,
    id: "listQueues",
    summary: "List the consumers of all logs",
    details:
      "It shows the logs that the caller may read. A page may be empty, so continue until `cursor` is null." +
      " Groups that do not respond within half of `timeout` are named in `unavailable`. `unconfirmed` " +
      "means that recently created logs, or the latest writes to a blocked log, may be missing.",
    query: {
      prefix: parameter.text("Only the logs whose names begin with this.", "audit"),
      schedules: parameter.flag("Also lists the `schedules` of these logs. They count towards `limit`."),
      limit: parameter.number(
        "A page ends after the log that brings it to this many consumers; 1000 by default.",
        100,
        1,
        10_000,
      ),
      cursor: parameter.text("The `cursor` of the previous page.", "audit"),
      timeout,
    },
    answers: { 200: { description: "Consumers by log and name.", body: { json: "QueuePage" } } },
    curl: "curl localhost:4100/v1/queues",
    serve: async (call) => call.answer(await call.service.queues({ ...call.given, ...limitsOf(call) })),
  }),
};

function limitsOf({ request, query, limits }: RouteCall): InventoryOptions {
  return { signal: request.signal, timeoutMs: readOptions(request, query, limits).timeoutMs };
}
