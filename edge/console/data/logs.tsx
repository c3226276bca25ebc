/** The logs of the cluster, and the newest records of one of them. */
import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import type { Retention } from "../../../services/api.ts";
import { retentionText } from "../../../services/log/amounts.ts";
import { Curl } from "../parts/curl.tsx";
import { usePoll } from "../api/live.ts";
import { usePermissions } from "../api/rights.ts";
import { addressOf, go } from "../parts/route.ts";
import { useShortcuts } from "../parts/shortcuts.tsx";
import { Empty, ProblemAlert } from "../parts/states.tsx";
import { NewLog } from "./new_log.tsx";
import { move } from "./rows.ts";
import { Tail } from "./tail.tsx";

export interface Log {
  readonly name: string;
  readonly group: string;
  readonly first: number;
  readonly next: number;
  readonly retention?: Retention;
  readonly firstAtMs?: number;
}

export const logsMax = 1_000;
export const logsPath = `/v1/logs?limit=${logsMax}`;

export function Logs({ of }: { readonly of: URLSearchParams }): JSX.Element {
  const open = of.get("log");
  const { createsLogs } = usePermissions();
  const isNew = of.has("new") && createsLogs;
  const [filter, setFilter] = useState("");
  const [created, note] = useState<string | null>(null);
  const { value, problem } = usePoll<{ logs: Log[] }>(logsPath, 3_000, created);
  const logs = value?.logs.filter(({ name }) => name.includes(filter));
  const field = useRef<HTMLInputElement | null>(null);
  const rows = useRef<HTMLTableSectionElement | null>(null);
  useShortcuts({
    "/": () => field.current?.select(),
    n: () => createsLogs && go("logs", { new: "" }),
    ArrowDown: () => move(rows.current, 1),
    ArrowUp: () => move(rows.current, -1),
  });
  return (
    <main class={open === null && !isNew ? "data" : "data open"}>
      <section class="list">
        <header>
          <input
            ref={field}
            type="search"
            aria-label="Filter by name"
            placeholder="Filter by name …"
            value={filter}
            onInput={({ currentTarget }) => setFilter(currentTarget.value)}
          />
          {createsLogs && <button type="button" onClick={() => go("logs", { new: "" })}>New log</button>}
        </header>
        <ProblemAlert problem={problem} />
        {logs === undefined && problem === null && <Empty>Loading…</Empty>}
        {logs?.length === 0 && (
          <Empty>{filter === "" ? "There are no logs yet." : `No name contains “${filter}”.`}</Empty>
        )}
        {logs !== undefined && logs.length > 0 && (
          <table class="rows">
            <thead>
              <tr>
                <th>log</th>
                <th>group</th>
                <th class="number">records</th>
              </tr>
            </thead>
            <tbody ref={rows}>
              {logs.map(({ name, group, first, next }) => (
                <tr key={name} class={open === name ? "chosen" : ""}>
                  <th>
                    <a href={addressOf("logs", { log: name })} aria-current={open === name}>{name}</a>
                  </th>
                  <td>{group}</td>
                  <td class="number">{(next - first).toLocaleString("en")}</td>
                </tr>
              ))}
            </tbody>
          </table>
        )}
      </section>
      {isNew && (
        <NewLog
          onCreated={(name) => {
            note(name);
            go("logs", { log: name });
          }}
        />
      )}
      {open !== null && (
        <Tail
          key={open}
          log={open}
          isNew={open === created}
          kept={retentionOf(value?.logs.find(({ name }) => name === open))}
        />
      )}
      <Curl
        path={open === null
          ? "/v1/logs"
          : `/v1/logs/${encodeURIComponent(open)}/records?from=tail-100&follow`}
        {...(open === null ? {} : { command: "-N -H 'Accept: application/x-ndjson'" })}
      />
    </main>
  );
}

/** Describes a log's retention and its oldest record. Empty if the log has no retention limits. */
function retentionOf(log: Log | undefined): string {
  if (log?.retention === undefined) return "";
  const { retention, firstAtMs } = log;
  const since = firstAtMs === undefined ? "" : `; oldest record: ${new Date(firstAtMs).toLocaleString()}`;
  return `Retention: ${retentionText(retention)}${since}`;
}
