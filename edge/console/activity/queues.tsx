/** The consumers of all logs. Each log must be asked, so the number of logs is bounded. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { ConsumerInfo } from "../../../services/api.ts";
import { pause } from "../api/follow.ts";
import { useLive, usePoll } from "../api/live.ts";
import { asProblem, type Problem, requestJson } from "../api/request.ts";
import { usePermissions } from "../api/rights.ts";
import { consumersPath, counts } from "../data/consumers.tsx";
import { type Log, logsMax, logsPath } from "../data/logs.tsx";
import { addressOf } from "../parts/route.ts";
import { Empty, ProblemAlert } from "../parts/states.tsx";
import { Table } from "../parts/table.tsx";

const askedMax = 100;
const listMs = 10_000;
/** The pause between two rounds, and the pause that each request adds. */
const pollMs = 1_500;
const requestMs = 100;
/** Logs without consumers are asked in one of this many rounds. */
const rounds = 5;

export function Queues({ filter }: { readonly filter: string }): JSX.Element {
  const permissions = usePermissions();
  const { value, problem } = usePoll<{ logs: Log[] }>(logsPath, listMs);
  const matching = value?.logs.filter(({ name }) => name.includes(filter) && permissions.onLog(name, "read"));
  const logs = matching?.slice(0, askedMax) ?? [];
  const [known, show] = useState<ReadonlyMap<string, readonly ConsumerInfo[] | Problem>>(new Map());
  useLive(async (signal) => {
    const plain = new Set<string>();
    for (let round = 0; !signal.aborted; round++) {
      const asked = logs.filter(({ name }) => round % rounds === 0 || !plain.has(name));
      for (const { name } of asked) {
        const result = await requestJson<{ consumers: ConsumerInfo[] }>(consumersPath(name), { signal })
          .then(({ consumers }) => consumers, asProblem);
        if (signal.aborted) return;
        if (result instanceof Error || result.length === 0) plain.add(name);
        else plain.delete(name);
        show((before) => new Map(before).set(name, result));
      }
      await pause(pollMs + asked.length * requestMs, signal);
    }
  }, [JSON.stringify(logs.map(({ name }) => name))]);
  if (matching === undefined) {
    return problem === null ? <Empty>Loading…</Empty> : <ProblemAlert problem={problem} />;
  }
  const rows = logs.flatMap(({ name, group }) => {
    const consumers = known.get(name) ?? [];
    const link = <a href={addressOf("logs", { log: name })}>{name}</a>;
    if (consumers instanceof Error) {
      return [{
        id: name,
        isBroken: true,
        cells: [link, group, consumers.message, ...counts.map(() => null)],
      }];
    }
    return consumers.map((consumer) => ({
      id: JSON.stringify([name, consumer.name]),
      isBroken: false,
      cells: [link, group, consumer.name, ...counts.map((count) => consumer[count].toLocaleString("en"))],
    }));
  });
  return (
    <>
      <ProblemAlert problem={problem} />
      <Table
        headings={["log", "group", "consumer", ...counts]}
        rows={rows}
        empty={logs.every(({ name }) => known.has(name)) ? "No log has a consumer." : "Loading…"}
      />
      {matching.length > askedMax && (
        <p class="hint">Searched {askedMax} of {matching.length} logs. Enter a name to search others.</p>
      )}
      {value!.logs.length >= logsMax && <p class="hint">Only the first {logsMax} logs are listed.</p>}
    </>
  );
}
