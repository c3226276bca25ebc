/** carillon multicast …: sends messages to groups and prints deliveries in merged order. */
import type { DeliveryEvent } from "../../../services/api.ts";
import { type Call, exits } from "../command.ts";
import { valueOf, withNode, writingOf } from "../connect.ts";
import { payload, preview } from "../io/content.ts";
import { noteStall, printStream } from "./stream.ts";
import { oneLine } from "../io/output.ts";

export async function send(call: Call): Promise<number> {
  const [groups, operand] = call.operands as [string, string];
  const value = await valueOf(call, operand);
  return await withNode(call, async (carillon) => {
    const sent = await carillon.multicast(namesOf(call, groups), value, writingOf(call));
    if (call.output.format !== "text") await call.output.json(sent);
    else await call.output.line(sent.position);
    return exits.fine;
  });
}

export function listen(call: Call): Promise<number> {
  const after = call.text("after");
  const groups = namesOf(call, call.operands[0]!);
  return printStream(call, {
    open: (carillon, signal) =>
      carillon.deliveries(groups, { signal, ...(after === undefined ? {} : { after }) }),
    show,
    counts: ({ kind }) => kind === "message",
  });
}

async function show(call: Call, event: DeliveryEvent): Promise<void> {
  const { output } = call;
  if (event.kind !== "message") {
    // Other events are printed only as JSON. Text output mentions only stalls.
    if (output.format !== "text") await output.json(event);
    else if (event.kind === "stalled") await noteStall(call, event);
    return;
  }
  const { kind, position, groups, type } = event;
  if (output.format !== "text") {
    return await output.json({ kind, position, groups, type, ...payload(event.bytes()) });
  }
  if (output.human) {
    return await output.line(
      `${output.paint("dim", position)}  ${groups.join(",")}  ${oneLine(preview(event.bytes()))}`,
    );
  }
  await output.bytes(event.bytes());
  await output.line();
}

function namesOf(call: Call, text: string): string[] {
  const names = text.split(",").map((name) => name.trim());
  if (names.includes("")) call.fail(`GROUPS must be names separated by commas, not "${text}"`);
  return names;
}
