/** The routes of multicast, and the stream of all commands. */
import type { DeliveryEvent } from "../../../../services/api.ts";
import { carillonOperations } from "../../../../services/operations/carillon.ts";
import type { CommandEvent } from "../../../../services/stream/commands.ts";
import { toReadCommands } from "../../../access/intents.ts";
import { eventData } from "../../../formats/documents.ts";
import { streaming } from "../api/failures.ts";
import * as parameter from "../api/parameters.ts";
import { rawBody } from "../api/raw_body.ts";
import { route, type Routes } from "../route.ts";
import { authorize } from "../sessions.ts";
import { orderedStream } from "../streams/ordered_streams.ts";

export const messageRoutes: Routes = {
  "POST /v1/multicast": route({
    id: "multicast",
    summary: "Multicast a message to groups",
    runs: carillonOperations.multicast,
    details:
      "The body is the message. Every listener of any of its groups receives it once, and all listeners " +
      "see the same order. A message to several groups costs as much as a transaction, unless a " +
      "spanning group orders it. The merge `rr` requires one." +
      "\n\nOtherwise avoid spanning groups: the logs of all spanned groups depend on the spanning group's " +
      "quorum, and stall while an append through it waits for a lost group.",
    query: { groups: parameter.groups },
    refuses: parameter.noConditions("messages have no versions"),
    body: rawBody("hello"),
    answers: {
      201: {
        description: "The message has been ordered.",
        headers: ["Idempotent-Replayed"],
        body: { json: "Multicasted" },
      },
    },
    errors: ["not-found", "no-spanning-group"],
    curl: "curl 'localhost:4100/v1/multicast?groups=main' -d 'hello'",
    async serve(call) {
      const { groups } = call.given;
      const value = await call.readValue(groups);
      return call.answer(await call.service.multicast(groups, value, call.remaining()), 201);
    },
  }),
  "GET /v1/deliveries": route({
    id: "followMessages",
    summary: "Follow the messages of groups in merged order",
    details:
      "`caught-up` follows everything that was ordered before the request. `stalled` names a group that " +
      "the stream is waiting for. If a message after the position may have been evicted, the error is " +
      "`compacted`.\n\n" +
      "Resume with `Last-Event-ID`, or before the first event from the header `Carillon-Position`. With " +
      "`after=start`, repeat the request instead; its first id is `start`.",
    runs: carillonOperations.deliveries,
    query: { groups: parameter.groups, after: parameter.afterOrStart, limit: parameter.limitOf("messages") },
    headers: parameter.lastEventId(),
    answers: {
      200: {
        description: "Messages in the order of their positions.",
        body: { ndjson: "Delivery", sse: "Delivery", "cbor-seq": "Delivery" },
      },
    },
    errors: ["not-found", "too-large"],
    curl: "curl -N 'localhost:4100/v1/deliveries?groups=main&after=start&limit=1'",
    serve(call) {
      call.authorize(call.given.groups);
      return orderedStream<DeliveryEvent>(call, {
        name: call.given.groups,
        open: (options) => call.service.deliveries(call.given.groups, options),
        encode: eventData,
        counts: ({ kind }) => kind === "message",
      });
    },
  }),
  "GET /v1/order": route({
    id: "followOrder",
    summary: "Follow all commands in delivery order",
    details: "Each item summarizes a command, without its data. " +
      "`every` samples the stream; all nodes choose the same commands." +
      " Commands whose condition failed are included. `txn` and `move-logs` list only their first 16 " +
      "`ops` or `logs`. `begin` sets a log's first offset, `slot` appends the job of a schedule, and " +
      "`find-log`, `delete-log` and `unlist` are the steps of deleting a log.",
    query: {
      groups: parameter.names("group", "By default, all groups that the node replicates.", "main"),
      after: parameter.afterOrStart,
      limit: parameter.limitOf("commands"),
      every: parameter.duration(
        "At most one command per period, by the commands' timestamps. `skipped` counts the others.",
        "20ms",
        1,
        "60s",
      ),
    },
    headers: parameter.lastEventId(),
    answers: {
      200: {
        description: "Commands in the order of their positions.",
        body: { ndjson: "Command", sse: "Command", "cbor-seq": "Command" },
      },
    },
    errors: [...streaming, "not-found", "too-large"],
    curl: "curl -N 'localhost:4100/v1/order?after=start&limit=1'",
    serve(call) {
      const { groups = [], every: everyMs } = call.given;
      authorize(call.request, toReadCommands.needs);
      return orderedStream<CommandEvent>(call, {
        open: (options) =>
          call.service.commands(groups, { ...options, ...everyMs !== undefined && { everyMs } }),
        encode: (_, event) => ({ ...event }),
        counts: ({ kind }) => kind !== "caught-up" && kind !== "stalled",
      });
    },
  }),
};
