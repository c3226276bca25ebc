/** carillon kv watch: prints entries and their changes until interrupted, one per line for use in shell scripts. */
import type { Change, Stall } from "../../../services/api.ts";
import type { Call } from "../command.ts";
import { payload, preview } from "../io/content.ts";
import { noteStall, printStream } from "./stream.ts";

export function watch(call: Call): Promise<number> {
  const [prefix] = call.operands;
  const key = call.text("key");
  const start = call.text("start");
  const end = call.text("end");
  const after = call.text("after");
  if (key !== undefined && (prefix ?? start ?? end) !== undefined) {
    call.fail("--key cannot be combined with PREFIX, --start or --end");
  }
  const range = {
    ...(key === undefined ? {} : { key }),
    ...(prefix === undefined ? {} : { prefix }),
    ...(start === undefined ? {} : { start }),
    ...(end === undefined ? {} : { end }),
  };
  const onStalled = (stall: Stall): void => void noteStall(call, stall).catch(() => {});
  return printStream(call, {
    open: ({ kv }, signal) =>
      kv.watch(range, { signal, onStalled, ...(after === undefined ? {} : { after }) }),
    show,
    counts: ({ kind }) => kind !== "caught-up",
  });
}

async function show({ output }: Call, change: Change): Promise<void> {
  if (change.kind === "caught-up") {
    // This marker is not a change, so it is printed only as JSON.
    if (output.format !== "text") await output.json(change);
    return;
  }
  const { kind } = change;
  if (output.format !== "text") {
    const more = change.more === undefined ? {} : { more: true };
    if (kind === "delete") {
      return await output.json({ kind, key: change.key, position: change.position, ...more });
    }
    const { key, version, type, expiresAtMs } = change.entry;
    const expiry = expiresAtMs === undefined ? {} : { expiresAtMs };
    return await output.json({
      kind,
      key,
      version,
      ...expiry,
      type,
      ...payload(change.entry.bytes()),
      ...more,
    });
  }
  const row = kind === "put"
    ? [change.entry.version, kind, change.entry.key, preview(change.entry.bytes())]
    : [change.position, kind, change.key];
  const cells = row.map((cell) => cell.replaceAll(/[\t\r\n]/g, " "));
  if (!output.human) return await output.line(cells.join("\t"));
  await output.line([output.paint("dim", cells[0]!), cells[1]!.padEnd(6), ...cells.slice(2)].join("  "));
}
