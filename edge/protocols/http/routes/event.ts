/** /v1/events: this node's events, as a page or a stream. */
import { EventsOptions } from "../../../admin/arguments.ts";
import { badRequest, quote } from "../../../formats/problems.ts";
import { problemOf } from "../../../util/schema.ts";
import { queryOf } from "../api/admin_query.ts";
import { guarded } from "../api/failures.ts";
import type { Parsed } from "../api/operation.ts";
import * as parameter from "../api/parameters.ts";
import { streamItem } from "../negotiate.ts";
import type { Reply } from "../reply.ts";
import { route, type RouteCall, type Routes } from "../route.ts";
import { follows, resumedAfter, streamFor, streamReply } from "../streams/streams.ts";

const described = queryOf("GET /v1/events");

export const eventRoutes: Routes = {
  "GET /v1/events": route({
    id: "listEvents",
    summary: "List or follow this node's events",
    query: {
      // `events` checks it, because `Last-Event-ID` may override it.
      after: parameter.parsed(described["after"]!, () => undefined),
      limit: described["limit"] as Parsed<number>,
      follow: parameter.flag("Keep the stream open and send new events."),
    },
    headers: parameter.lastEventId(""),
    answers: {
      200: {
        description: "Events, oldest first.",
        body: { json: "EventPage", cbor: "EventPage", ndjson: "Event", "cbor-seq": "Event", sse: "Event" },
      },
    },
    errors: [...guarded, "closed"],
    curl: "curl localhost:4100/v1/events",
    exempt: true,
    serve: events,
  }),
};

/** The retained events. With `follow` or as server-sent events, new ones follow as they happen. */
async function events(call: RouteCall<{ readonly limit?: number; readonly follow?: true }>): Promise<Reply> {
  const { server, request, format, service: { admin }, given: { limit = Infinity } } = call;
  const after = resumedAfter(call, (id, name) => {
    if (problemOf(EventsOptions.entries.after, id) === null) return;
    throw badRequest(`Cannot use ${name} ${quote(id)}: it must be the id of an event`, {
      parameter: "after",
    });
  });
  const follow = follows(call);
  // Also read for a follower, so that a refusal gets a status even if the stream is never opened, as for HEAD.
  const page = await admin.events({ after, limit: follow ? 1 : limit });
  if (!call.streams) return call.answer(page);
  let last = after;
  return await streamReply({
    ...streamFor(server, request),
    format,
    resume: () => last === undefined ? undefined : { after: last },
    open: async function* (signal) {
      let left = limit;
      for await (const event of follow ? admin.followEvents({ after, signal }) : page.events) {
        last = event.id;
        yield streamItem(format, { ...event }, event.kind, event.id);
        if (--left <= 0) return;
      }
    },
  });
}
