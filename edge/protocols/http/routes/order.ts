/** /v1/order: every command, in the order in which this node delivers them. */
import type { CommandEvent } from "../../../../services/stream/commands.ts";
import { toReadCommands } from "../../../security/access/intents.ts";
import type { RouteCall, ServerContext } from "../context.ts";
import { duration, namesParameter } from "../params.ts";
import type { Reply } from "../reply.ts";
import { authorize } from "../sessions.ts";
import { orderedStream } from "../streams/ordered_streams.ts";

/** The longest period of `every`. */
const everyMsMax = 60_000;

export function addOrderRoutes(server: ServerContext): void {
  server.add("GET", "/v1/order", order);
}

function order({ server, request, query, service }: RouteCall): Promise<Reply> {
  const groups = query.has("groups") ? namesParameter(query, "groups", "group") : [];
  const every = query.get("every");
  const period = every === undefined ? {} : { everyMs: duration(every, "every", 1, everyMsMax) };
  authorize(request, toReadCommands.needs);
  return orderedStream<CommandEvent>(server, request, query, {
    open: (options) => service.commands(groups, { ...options, ...period }),
    encode: (_, event) => ({ ...event }),
    counts: ({ kind }) => kind !== "caught-up" && kind !== "stalled",
  });
}
