/** The routes that choose and report the home region of a prefix, and the erasure that follows. Every node serves them itself. */
import { carrying } from "../../../../services/call/effects.ts";
import { guarded } from "../api/failures.ts";
import type { Parsed } from "../api/operation.ts";
import * as parameter from "../api/parameters.ts";
import { route, type Routes } from "../route.ts";
import { admittedOf } from "../sessions.ts";

/** An empty value counts as missing. */
function required(name: string, description: string, example: string) {
  const missing = `Cannot serve this request: the parameter "${name}" is missing`;
  const parsed = parameter.parsed(parameter.plain(description, example), (text) => text || undefined);
  return { ...parsed, required: true, missing } as typeof parsed & { required: true; missing: string };
}

export const prefix: Parsed<string | undefined> & { missing: string } = required(
  "prefix",
  "The prefix of the keys and logs.",
  "tenant/42/",
);

export const placementRoutes: Routes = {
  "GET /v1/placement": route({
    id: "locate",
    summary: "Find the region of a prefix",
    query: {
      prefix,
      local: parameter.flag("Returns what the node knows, which needs no quorum and may be stale."),
    },
    answers: { 200: { description: "Where its keys and logs are served.", body: { json: "Located" } } },
    errors: [...guarded, "timeout", "disk-full", "too-large"],
    curl: 'curl "localhost:4100/v1/placement?prefix=tenant/42/"',
    async serve(call) {
      const { prefix, local } = call.given;
      return call.answer(await call.service.locate(prefix!, { local }));
    },
  }),
  "GET /v1/erasure": route({
    id: "checkErasure",
    summary: "Check whether an erasure is complete",
    details: "It asks every node. The caller needs any right on the erased keys.",
    query: {
      id: required(
        "id",
        "The field `erasure` of the response to an erasure, a purge or a move.",
        "e1WyJwcmVmaXgiLCJ1c2VyLyIsInVzZXIwIiwibWFpbiJd",
      ),
      wait: parameter.filling(
        "waitMs",
        parameter.duration("How long to wait for its completion.", "50ms", 0, "60s"),
      ),
      "node-timeout": parameter.filling(
        "timeoutMs",
        parameter.duration("How long each node has to respond; 3 s by default.", "5s", 1, "60s"),
      ),
    },
    answers: {
      200: { description: "Its status, also if `wait` has ended first.", body: { json: "ErasureStatus" } },
    },
    errors: guarded,
    curl: 'curl "localhost:4100/v1/erasure?id=e1WyJwcmVmaXgiLCJ1c2VyLyIsInVzZXIwIiwibWFpbiJd"',
    async serve(call) {
      const { id, ...given } = call.given;
      return call.answer(await call.service.erasure(id!, { ...given, signal: call.linger() }));
    },
  }),
  "PUT /v1/placement": route({
    id: "place",
    summary: "Move a prefix to a region",
    details:
      "The response comes when the keys and logs are served in the region. If `wait` ends first, the " +
      "error is `timeout`. With `isMoving`, the move continues, and the same request waits for it " +
      "again. `blockedBy` then lists the groups without a quorum that it needs.\n\n" +
      "To resend a request safely, first send it with `dry-run&last-job=0`, and pass the `lastJob` of " +
      "that response as `last-job`. A resent request then fails with `exists-differently` instead of " +
      "starting a second move, which could undo a later placement. It needs the right `place` on the " +
      "keys.",
    query: {
      prefix,
      region: required("region", "A region, or a group.", "main"),
      wait: parameter.filling(
        "timeoutMs",
        parameter.duration("How long to wait for the move; 30 s by default.", "5s", 1, "60s"),
      ),
      "dry-run": parameter.filling("dryRun", parameter.flag("Returns the result without moving anything.")),
      "keep-history": parameter.filling(
        "keepHistory",
        parameter.flag("Refuses a move that would end the history of keys."),
      ),
      insist: parameter.flag("Accepts a prefix that ends inside a name, and so covers its neighbours."),
      job: parameter.number(
        "The `job` of an earlier `timeout`: only waits for that move. 0: any unfinished move to this region, or else a new one.",
        0,
        0,
      ),
      "last-job": parameter.filling(
        "lastJob",
        parameter.number(
          "Starts no move if the prefix may have been placed since a dry run has returned this `lastJob`. A dry run takes any number.",
          0,
          0,
        ),
      ),
    },
    answers: {
      200: {
        description: "The prefix's region and group, and where it was before.",
        body: { json: "Placed" },
      },
    },
    errors: [
      ...guarded,
      "unsupported-type",
      "draining",
      "timeout",
      "disk-full",
      "too-large",
      "exists-differently",
    ],
    curl: 'curl -X PUT "localhost:4100/v1/placement?prefix=tenant/42/&region=main"',
    async serve(call) {
      const { prefix, region, ...given } = call.given;
      const options = carrying({ ...given, signal: call.linger() }, admittedOf(call.request)?.effects);
      return call.answer(await call.service.place(prefix!, region!, options));
    },
  }),
};
