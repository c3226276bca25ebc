/** carillon kv watch: prints entries and their changes until interrupted, one per line for use in shell scripts. */
import type { Change, Stall, WatchRange } from "../../../services/api.ts";
import { changeData } from "../../formats/documents.ts";
import type { Call } from "../command.ts";
import { preview } from "../io/content.ts";
import { optionsOf } from "./options.ts";
import { noteStall, printStream } from "./stream.ts";

export function watch(call: Call): Promise<number> {
  const [prefix] = call.operands;
  const key = call.text("key");
  const { start, end, after } = optionsOf(call);
  if (key !== undefined && (prefix ?? start ?? end) !== undefined) {
    call.fail("--key cannot be combined with PREFIX, --start or --end");
  }
  const range = { key, prefix, start, end } as WatchRange;
  const onStalled = (stall: Stall): void => void noteStall(call, stall).catch(() => {});
  return printStream(call, {
    open: ({ kv }, signal) =>
      kv.watch(range, { signal, onStalled, ...(after === undefined ? {} : { after }) }),
    show,
    counts: ({ kind }) => kind !== "caught-up",
  });
}

async function show({ output }: Call, change: Change): Promise<void> {
  if (output.format !== "text") return await output.json(changeData("json", change));
  // This marker is not a change, so it is printed only as JSON.
  if (change.kind === "caught-up") return;
  const { kind } = change;
  if (change.skipped) {
    await output.note(
      'Skipped values that were gone before this token existed; they need the right "history"',
    );
  }
  const row = kind === "put"
    ? [change.entry.version, kind, change.entry.key, preview(change.entry.bytes())]
    : [change.position, kind, change.key];
  const cells = row.map((cell) => cell.replaceAll(/[\t\r\n]/g, " "));
  if (!output.human) return await output.line(cells.join("\t"));
  await output.line([output.paint("dim", cells[0]!), cells[1]!.padEnd(6), ...cells.slice(2)].join("  "));
}
