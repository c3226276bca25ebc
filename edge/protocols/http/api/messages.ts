/** The routes of multicast, and the stream of all commands. */
import { receiving, repeating, streaming } from "./failures.ts";
import type { Operation } from "./operation.ts";
import { rawBody } from "./raw_body.ts";
import * as parameter from "./parameters.ts";

const noVersions = "messages have no versions";

export const messageOperations: Readonly<Record<string, Operation>> = {
  "POST /v1/multicast": {
    id: "multicast",
    summary: "Multicast a message to groups",
    details:
      "The body is the message. With the merge `rr`, a message to several groups needs a group that spans them.",
    query: { groups: { ...parameter.groups, required: true }, ...parameter.writing },
    headers: parameter.writeHeaders,
    refuses: { "if-match": noVersions, "if-none-match": noVersions },
    body: rawBody("hello"),
    answers: {
      201: {
        description: "The message has been ordered.",
        headers: ["Idempotent-Replayed"],
        body: { json: "Multicasted" },
      },
    },
    errors: [...receiving, ...repeating, "not-found", "no-spanning-group", "joining"],
    curl: "curl 'localhost:4100/v1/multicast?groups=main' -d 'hello'",
  },
  "GET /v1/deliveries": {
    id: "followMessages",
    summary: "Follow the messages of groups in merged order",
    query: {
      groups: { ...parameter.groups, required: true },
      after: parameter.afterOrStart,
      limit: parameter.limitOf("messages"),
    },
    headers: { "last-event-id": parameter.lastEventId("00000000000000010000") },
    answers: {
      200: {
        description: "Messages in the order of their positions.",
        body: { ndjson: "Delivery", sse: "Delivery", "cbor-seq": "Delivery" },
      },
    },
    errors: [...streaming, "not-found", "too-large"],
    curl: "curl -N 'localhost:4100/v1/deliveries?groups=main&after=start&limit=1'",
  },
  "GET /v1/order": {
    id: "followOrder",
    summary: "Follow all commands in delivery order",
    details: "Each item summarizes a command, without its data. " +
      "`every` samples the stream; all nodes choose the same commands.",
    query: {
      groups: { ...parameter.groups, description: "By default, all groups that the node replicates." },
      after: parameter.afterOrStart,
      limit: parameter.limitOf("commands"),
      every: parameter.duration(
        "At most one command per period, by the commands' timestamps. `skipped` counts the others.",
        "20ms",
        "60s",
      ),
    },
    headers: { "last-event-id": parameter.lastEventId("00000000000000010000") },
    answers: {
      200: {
        description: "Commands in the order of their positions.",
        body: { ndjson: "Command", sse: "Command", "cbor-seq": "Command" },
      },
    },
    errors: [...streaming, "not-found", "too-large"],
    curl: "curl -N 'localhost:4100/v1/order?after=start&limit=1'",
  },
};
