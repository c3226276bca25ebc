/** /v1/multicast sends messages to groups, and /v1/deliveries delivers them in order. */
import type { DeliveryEvent } from "../../../../services/api.ts";
import { carillonOperations } from "../../../../services/operations/carillon.ts";
import { needsOf } from "../../../security/access/intents.ts";
import { eventData } from "../../formats/documents.ts";
import { contentType, readBody } from "../body.ts";
import type { RouteCall, ServerContext } from "../context.ts";
import { withinDeadline } from "../deadline.ts";
import { envelope } from "../negotiate.ts";
import { namesParameter, writeOptions } from "../params.ts";
import { replayedHeaders, type Reply } from "../reply.ts";
import { authorize } from "../sessions.ts";
import { orderedStream } from "../streams/ordered_streams.ts";

export function addMulticastRoutes(server: ServerContext): void {
  server.add("POST", "/v1/multicast", multicast);
  server.add("GET", "/v1/deliveries", deliveries);
}

async function multicast({ limits, request, query, service }: RouteCall): Promise<Reply> {
  const groups = namesParameter(query, "groups", "group");
  const options = writeOptions(request, query, limits);
  const type = contentType(request);
  authorize(request, needsOf(carillonOperations.multicast, [groups]));
  const value = { bytes: await readBody(request, limits.valueBytesMax), type };
  const sent = await service.multicast(groups, value, withinDeadline(request, options, limits));
  return envelope("json", 201, { position: sent.position }, replayedHeaders(sent));
}

function deliveries({ server, request, query, service }: RouteCall): Promise<Reply> {
  const groups = namesParameter(query, "groups", "group");
  authorize(request, needsOf(carillonOperations.deliveries, [groups]));
  return orderedStream<DeliveryEvent>(server, request, query, {
    open: (options) => service.deliveries(groups, options),
    encode: eventData,
    counts: ({ kind }) => kind === "message",
  });
}
