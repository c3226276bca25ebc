/** carillon multicast listen: prints deliveries in merged order. */
import type { DeliveryEvent } from "../../../services/api.ts";
import { eventData } from "../../formats/documents.ts";
import type { Call } from "../command.ts";
import { preview } from "../io/content.ts";
import { oneLine } from "../io/output.ts";
import { groupsOf } from "./operands.ts";
import { noteStall, printStream } from "./stream.ts";

export function listen(call: Call): Promise<number> {
  const after = call.text("after");
  const groups = groupsOf(call);
  return printStream(call, {
    open: (carillon, signal) =>
      carillon.deliveries(groups, { signal, ...(after === undefined ? {} : { after }) }),
    show,
    counts: ({ kind }) => kind === "message",
  });
}

async function show(call: Call, event: DeliveryEvent): Promise<void> {
  const { output } = call;
  if (output.format !== "text") return await output.json(eventData("json", event));
  // Of the other events, text output mentions only stalls.
  if (event.kind === "stalled") await noteStall(call, event);
  if (event.kind !== "message") return;
  const { position, groups } = event;
  if (output.human) {
    return await output.line(
      `${output.paint("dim", position)}  ${groups.join(",")}  ${oneLine(preview(event.bytes()))}`,
    );
  }
  await output.bytes(event.bytes());
  await output.line();
}
