/** The route that erases a prefix. Every node serves it itself. */
import { writing } from "../api/failures.ts";
import * as parameter from "../api/parameters.ts";
import { writeOptions } from "../params.ts";
import { route, type Routes } from "../route.ts";
import { prefix } from "./placement.ts";

export const eraseRoutes: Routes = {
  "POST /v1/erase": route({
    id: "erase",
    summary: "Erase the keys, logs and history of a prefix",
    details:
      "It cannot be undone, and needs the right `erase` on the keys. The prefix must end with `/` or `:`. " +
      "After a `timeout` with `isErasing`, the erasure continues.",
    query: {
      prefix,
      wait: parameter.filling(
        "timeoutMs",
        parameter.duration("How long to wait for the deletion; 30 s by default.", "5s", 1, "60s"),
      ),
      "dry-run": parameter.filling("dryRun", parameter.flag("Checks and counts, without deleting anything.")),
      "several-tenants": parameter.filling(
        "severalTenants",
        parameter.flag("Allows a prefix that may cover several tenants."),
      ),
      unplace: parameter.flag(
        "Returns the prefix to the region of the keys around it. Needs the right `place`.",
      ),
    },
    headers: { "idempotency-key": parameter.writeHeaders["idempotency-key"] },
    answers: {
      200: { description: "What the prefix held, and the id of its erasure.", body: { json: "Erased" } },
    },
    errors: [...writing, "too-large"],
    curl: 'curl -X POST "localhost:4100/v1/erase?prefix=tenant/42/&dry-run"',
    async serve(call) {
      const { prefix, timeoutMs, ...given } = call.given;
      const written = writeOptions(call.request, call.query, call.limits);
      const options = { ...written, ...given, timeoutMs, signal: call.linger() };
      return call.answer(await call.service.erase(prefix!, options));
    },
  }),
};
