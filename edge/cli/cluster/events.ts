/** carillon events: prints a node's events, one per line; with --follow, also new ones. */
import type { Admin, DescribedEvent } from "../../admin/api.ts";
import { isTroubleKind } from "../../health/event.ts";
import { printable } from "../../util/escape.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

export function events(call: Call): Promise<number> {
  return withNode(call, ({ admin }) => call.on("follow") ? follow(call, admin) : page(call, admin));
}

async function page(call: Call, admin: Admin): Promise<number> {
  const { events, next } = await admin.events({ ...timeoutOf(call), after: call.text("after") });
  // --count keeps the newest.
  const shown = events.slice(-(call.number("count", { min: 1 }) ?? Infinity));
  if (call.output.format === "json") await call.output.json({ events: shown, next });
  else for (const event of shown) await show(call, event);
  return exits.fine;
}

async function follow(call: Call, admin: Admin): Promise<number> {
  let left = call.number("count", { min: 1 }) ?? Infinity;
  const after = call.text("after");
  let code: number = exits.fine;
  const stop = new AbortController();
  const { signal } = stop;
  const off = call.system.onSignals((name) => {
    if (name === "SIGINT") code = exits.interrupted;
    stop.abort();
  });
  try {
    // The stream waits for a node that restarts. A new one should fail immediately if there is no node.
    if (after === undefined) await admin.events({ ...timeoutOf(call), limit: 1, signal });
    for await (const event of admin.followEvents({ after, signal })) {
      await show(call, event);
      if (--left <= 0) break;
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  } finally {
    off();
  }
  return code;
}

async function show({ output }: Call, event: DescribedEvent): Promise<void> {
  if (output.format !== "text") return await output.json(event);
  const { at, node, kind } = event;
  const text = printable(event.text);
  if (!output.human) return await output.line([at, node, kind, text].join("\t"));
  await output.line(
    `${output.paint("dim", at.slice(11, 23))}  ${node} ${
      isTroubleKind(kind) ? output.paint("yellow", text) : text
    }`,
  );
}
