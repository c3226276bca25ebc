/** /livez, /readyz, /version, /metrics, and the page behind a problem's `type`. */
import { CarillonError, type ErrorCode } from "../../../../core/errors.ts";
import type { Access } from "../../../access/access.ts";
import { type Check, podProbe, type Readiness, readyChecks } from "../../../access/probes.ts";
import { badRequest, problems, quote } from "../../../formats/problems.ts";
import { didYouMean } from "../../../util/suggest.ts";
import { guarded, unguarded } from "../api/failures.ts";
import * as parameter from "../api/parameters.ts";
import { bearerToken } from "../guard.ts";
import { metricsText } from "../metrics/metrics.ts";
import { noteScrape } from "../metrics/setup.ts";
import { envelope } from "../negotiate.ts";
import { partOf } from "../params.ts";
import { problemReply, type Reply } from "../reply.ts";
import { route, type RouteCall, type Routes } from "../route.ts";

export const healthRoutes: Routes = {
  "GET /livez": route({
    id: "isLive",
    summary: "Liveness probe",
    details: "Checks only this process, so that a network partition does not get healthy nodes killed.",
    query: { verbose: parameter.flag("List the checks.") },
    answers: {
      200: { description: "The process is live.", headers: ["Carillon-Identity"], body: { json: "Live" } },
    },
    errors: [...unguarded, [503, "internal"]],
    curl: "curl localhost:4100/livez",
    serve: ({ server, given }) =>
      checked(server.access, "live", server.access.liveness(), given.verbose ? {} : null, "internal"),
  }),
  "GET /readyz": route({
    id: "isReady",
    summary: "Readiness probe",
    details: "The status is 503 if one of these checks fails:\n\n" +
      "- `joined`: the node has not joined its groups. `reason` says whether an operator must act.\n\n" +
      "- `quorum`: it knows no coordinator of an own group in which it votes, or none at all.\n\n" +
      "- `lag`: it is too far behind the other replicas of an own group.\n\n" +
      "- `journal`, `disk`: it cannot write its journal, or its disk is full.\n\n" +
      "- `draining`: it is stopping, or is drained.\n\n" +
      "A node's own groups are those of its region, or all that it hosts if the region has none. So " +
      "another region's outage does not make it unready, although a starting node waits up to 10 s for " +
      "that region's election. A wiped node also waits to regain its vote in another region's group, if " +
      "all acceptors of that group are up.\n\n" +
      "`blocked` names keys and logs only to authenticated requests. The exact query " +
      "`exclude=lag%2Cdisk%2Cdraining%2C` is the probe of a Kubernetes pod. It also fails at a voter " +
      "without a coordinator, and passes at any running node that some group cannot spare.",
    query: {
      verbose: parameter.flag("List the checks, and what the node is waiting for."),
      exclude: parameter.list("Checks to skip, separated by commas.", "lag"),
    },
    answers: {
      200: {
        description: "The node is ready for requests.",
        headers: ["Carillon-Cluster", "Carillon-Identity", "Carillon-Region"],
        body: { json: "Ready" },
      },
    },
    errors: [...unguarded, "joining", "draining"],
    curl: "curl localhost:4100/readyz",
    serve: readiness,
  }),
  "GET /version": route({
    id: "getVersion",
    summary: "Get the node's version",
    answers: { 200: { description: "The node's version and name.", body: { json: "Version" } } },
    errors: unguarded,
    curl: "curl localhost:4100/version",
    serve(call) {
      const { version, nodeName: node, runtime } = call.server.access;
      return call.answer({ name: "carillon", version, api: "v1", node, runtime });
    },
  }),
  "GET /metrics": route({
    id: "getMetrics",
    summary: "Get the metrics of the node",
    answers: { 200: { description: "Prometheus text.", body: { text: null } } },
    errors: guarded,
    curl: "curl localhost:4100/metrics",
    exempt: true,
    async serve({ server, service, request }) {
      const { access } = server;
      const [telemetry, status] = [await service.telemetry(), await service.status()];
      const isReady = (await access.readiness(null)).checks.every(({ ok }) => ok);
      const availability = { isReady, isDrained: access.isDrained, status };
      return {
        status: 200,
        headers: { "content-type": "text/plain; version=0.0.4; charset=utf-8" },
        body: metricsText(telemetry, server.series(), availability, noteScrape(access, request, status.upMs)),
      };
    },
  }),
  "GET /problems/{code}": route({
    id: "explainError",
    summary: "Explain an error code",
    answers: { 200: { description: "The meaning of the code.", body: { json: "Explanation" } } },
    errors: [...unguarded, "not-found"],
    curl: "curl localhost:4100/problems/no-quorum",
    serve(call) {
      const code = partOf(call.request.url, 1);
      if (!Object.hasOwn(problems, code)) {
        throw new CarillonError("not-found", `Cannot explain ${quote(code)}: there is no such problem`);
      }
      return call.answer({ code, ...problems[code as ErrorCode] });
    },
  }),
};

async function readiness(
  { server: { access }, request, query, given }: RouteCall<{ readonly verbose?: true }>,
): Promise<Reply> {
  const excluded = (query.get("exclude") ?? "").split(",").filter((name) => name !== "");
  for (const name of excluded) {
    if (!readyChecks.includes(name)) {
      throw badRequest(
        `Cannot exclude check ${quote(name)}: expected one of ${readyChecks.join(", ")}${
          didYouMean(name.slice(0, 64), readyChecks)
        }`,
      );
    }
  }
  const readiness = await access.readiness(bearerToken(request));
  const checks = query.get("exclude") === podProbe
    ? await podChecks(access, readiness)
    : readiness.checks.filter(({ name }) => !excluded.includes(name));
  const reply = checked(
    access,
    "ready",
    checks,
    given.verbose ? readiness.details() : null,
    access.isDraining() ? "draining" : "joining",
  );
  const { location } = access;
  if (reply.status === 200 && location !== undefined) {
    reply.headers!["carillon-cluster"] = location.cluster;
    reply.headers!["carillon-region"] = encodeURIComponent(location.region);
  }
  return reply;
}

async function podChecks(access: Access, readiness: Readiness): Promise<readonly Check[]> {
  const { checks } = readiness;
  if (!await access.failsPodProbe(readiness)) return checks.filter(({ ok }) => ok);
  if (checks.some(({ ok }) => !ok)) return checks;
  const reason = "a group in which this node votes has no coordinator";
  return checks.map((check) => check.name === "quorum" ? { ...check, ok: false, reason } : check);
}

/** `facts`: additional fields for `verbose`; null without it. */
function checked(
  { identity }: Access,
  what: "live" | "ready",
  checks: readonly Check[],
  facts: Record<string, unknown> | null,
  code: ErrorCode,
): Reply {
  const failed = checks.filter(({ ok }) => !ok);
  const headers: Record<string, string> = identity === undefined ? {} : { "carillon-identity": identity };
  if (failed.length === 0) {
    return envelope("json", 200, { status: what, ...facts && { checks, ...facts } }, headers);
  }
  const reasons = failed.map(({ name, reason }) => `${name}: ${reason}`).join("; ");
  const error = new CarillonError(code, `Cannot report this node as ${what}: ${reasons}`, {
    retryable: true,
    facts: { checks, ...facts },
  });
  return problemReply(error, headers, { status: 503, title: `Not ${what}` });
}
