/** /livez, /readyz, /version, /metrics, and the page behind a problem's `type`. */
import { CarillonError, type ErrorCode } from "../../../../core/errors.ts";
import { type Check, readyChecks } from "../../../security/access/probes.ts";
import { badRequest, problems, quote } from "../../formats/problems.ts";
import { didYouMean } from "../../../suggest.ts";
import type { ServerContext } from "../context.ts";
import { bearerToken } from "../guard.ts";
import { metricsText } from "../metrics/metrics.ts";
import { envelope } from "../negotiate.ts";
import { flagParameter, partOf } from "../params.ts";
import { problemReply, type Reply } from "../reply.ts";

export function addHealthRoutes(server: ServerContext): void {
  const { access } = server;
  server.addPublic(
    "/livez",
    (_, query) => checked("live", access.liveness(), flagParameter(query, "verbose") ? {} : null, "internal"),
  );
  server.addPublic("/readyz", async (request, query) => {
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
    const verbose = flagParameter(query, "verbose");
    const readiness = await access.readiness(bearerToken(request));
    const checks = readiness.checks.filter(({ name }) => !excluded.includes(name));
    return checked(
      "ready",
      checks,
      verbose ? readiness.details() : null,
      access.isDraining() ? "draining" : "joining",
    );
  });
  server.addPublic("/version", () => {
    const { version, nodeName: node, runtime } = access;
    return envelope("json", 200, { name: "carillon", version, api: "v1", node, runtime });
  });
  server.add("GET", "/metrics", async ({ service }) => ({
    status: 200,
    headers: { "content-type": "text/plain; version=0.0.4; charset=utf-8" },
    body: metricsText(await service.telemetry(), server.series()),
  }), { exempt: true });
  server.addPublic("/problems/:code", (request) => {
    const code = partOf(request.url, 1);
    if (!Object.hasOwn(problems, code)) {
      throw new CarillonError("not-found", `Cannot explain ${quote(code)}: there is no such problem`);
    }
    return envelope("json", 200, { code, ...problems[code as ErrorCode] });
  });
}

/** `facts`: additional fields for `verbose`; null without it. */
function checked(
  what: "live" | "ready",
  checks: readonly Check[],
  facts: Record<string, unknown> | null,
  code: ErrorCode,
): Reply {
  const failed = checks.filter(({ ok }) => !ok);
  if (failed.length === 0) {
    return envelope("json", 200, facts === null ? { status: what } : { status: what, checks, ...facts });
  }
  const reasons = failed.map(({ name, reason }) => `${name}: ${reason}`).join("; ");
  const error = new CarillonError(code, `Cannot report this node as ${what}: ${reasons}`, {
    retryable: true,
    facts: { checks, ...facts },
  });
  return problemReply(error, {}, { status: 503, title: `Not ${what}` });
}
