/** /v1/events: this node's events, as a page or a stream. */
import { EventsOptions } from "../../../admin/arguments.ts";
import { badRequest, quote } from "../../formats/problems.ts";
import { problemOf } from "../../../schema.ts";
import type { RouteCall, ServerContext } from "../context.ts";
import { accepted, envelope, lastEventId, streamItem } from "../negotiate.ts";
import { flagParameter, numberParameter } from "../params.ts";
import type { Reply } from "../reply.ts";
import { streamFor, streamReply } from "../streams/streams.ts";

export function addEventRoutes(server: ServerContext): void {
  server.add("GET", "/v1/events", events, { exempt: true });
}

/** The retained events. With `follow` or as server-sent events, new ones follow as they happen. */
async function events({ server, request, query, service: { admin } }: RouteCall): Promise<Reply> {
  const format = accepted(request.headers.get("accept"), ["json", "cbor", "ndjson", "cbor-seq", "sse"]);
  const seen = lastEventId(request, format);
  const after = seen ?? query.get("after");
  if (after !== undefined && problemOf(EventsOptions.entries.after, after) !== null) {
    throw badRequest(
      `Cannot use ${seen === null ? "after" : "Last-Event-ID"} ${
        quote(after)
      }: it must be the id of an event`,
      { parameter: "after" },
    );
  }
  const limit = numberParameter(query, "limit", 1, Number.MAX_SAFE_INTEGER) ?? Infinity;
  const follow = flagParameter(query, "follow") || format === "sse";
  const isPage = format === "json" || format === "cbor";
  if (isPage && follow) {
    throw badRequest(
      'Cannot use "follow" with a page: ask for application/x-ndjson, application/cbor-seq or text/event-stream',
      { parameter: "follow" },
    );
  }
  // Also read for a follower, so that a refusal gets a status even if the stream is never opened, as for HEAD.
  const page = await admin.events({ after, limit: follow ? 1 : limit });
  if (isPage) return envelope(format, 200, { ...page });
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
