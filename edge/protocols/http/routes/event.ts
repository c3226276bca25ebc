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
    details: "To continue, send `next` as `after`. An event stream follows new events, as does NDJSON with " +
      "`follow`. The kinds are:\n\n" +
      "- `coordinates`, `follows`, `leaderless`: this node, another node, or no known node leads a " +
      "group. `why` is `lease-expired`, `suspected`, `outdone` (preempted), `no-quorum`, `handed-over`, " +
      "`released` or `first`.\n\n" +
      "- `lease-holders`: other nodes now hold the read leases of a group that this node leads.\n\n" +
      "- `replacing`: a group that this node leads gives the roles of silent members, or with `symptom` " +
      "of sick ones, to other nodes.\n\n" +
      "- `suspected`, `returned`: a peer stopped or resumed responding.\n\n" +
      "- `ready`, `unready`, `draining`: readiness changed, or the node is stopping.\n\n" +
      "- `stalled`, `resumed`: deliveries are waiting for a group, or have resumed.\n\n" +
      "- `blocked`, `unblocked`: commands are waiting for another group, or have finished.\n\n" +
      "- `link-driver`: a link selected UDP or HTTP/2.\n\n" +
      "- `other-cluster`: `peer` is refused, because its `clusterId` is not this node's `own`.\n\n" +
      "- `keys-changed`, `own-keys-changed`, `tokens-changed`: node keys or access tokens were reloaded " +
      "(`added`, `gone`).\n\n" +
      "- `audit`: an administrative request ended. Only callers with `admin` see it.\n\n" +
      "- `certificate-changed`, `certificate-refused`: the TLS certificate was reloaded (`serial`, " +
      "`expires`; `setting` for client CAs), or its files are invalid (`reason`).\n\n" +
      "- `backup-stored`, `backup-failed`: the node stored a `part` of a scheduled `backup` (`to`, " +
      "`bytes`), or could not (`reason`). Without `part`, it could not delete old backups.\n\n" +
      "- `backup-warning`: a stored part lacks the credentials (`reason`).\n\n" +
      "- `config-waits`, `config-refused`: the changed file needs a restart, or is invalid.\n\n" +
      "- `key-learned`, `joined`: this node accepted a joining peer's key, or a peer accepted this " +
      "node's.\n\n" +
      "- `join-refused`, `join-expired`, `join-used-twice`: a join handshake failed.\n\n" +
      "- `overloaded`, `relieved`: load shedding started or stopped.\n\n" +
      "- `slow-reader`: a stream was closed because its client stopped reading.\n\n" +
      "- `slow-request`: a request was slow.\n\n" +
      "- `checkpoint-made`, `checkpoint-installed`, `trimmed`: a checkpoint was created or received, or " +
      "a group's log was truncated.\n\n" +
      "- `damage-found`, `repaired`: corrupt journal records or, with `files`, data files were found or " +
      "repaired.\n\n" +
      "- `disk-full`, `space-back`: writes are refused, or are accepted again.\n\n" +
      "- `erased`: values that have moved away or were purged are gone from the node's files.\n\n" +
      "- `history-cut`, `history-back`: a group's history is shorter than its settings ask for, `by` " +
      "memory, disk or damage, or has its full length again.\n\n" +
      "- `clock-wrong`, `clock-shifted`, `clock-right`: the wall clock or the timestamps are off by " +
      "`aheadMs`, or both are right again.\n\n" +
      "- `differs`, `gave-up`: this node's log diverged from its `peers` after a disk lost data, or the " +
      "node rolled back.\n\n" +
      "- `state-differs`, `state-repaired`: replicas differ, or this node adopted the majority's state.\n\n" +
      "- `doubled`: two processes run with the identity of one node.",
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
    errors: guarded,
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
