/** Blocked commands, and the latest transactions of the groups in scope. */
import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { blockedIn, describeBlocked } from "../../health/blocked_text.ts";
import { type Cluster, isAlive } from "../api/cluster.ts";
import { follow } from "../api/follow.ts";
import { useLive } from "../api/live.ts";
import { type Command, orderPath, presentOf, secondsBefore, targetOf, timeOf } from "../api/order.ts";
import { groupOf, useOwners } from "../api/placement.ts";
import type { Problem } from "../api/request.ts";
import { usePermissions } from "../api/rights.ts";
import { useDraw } from "../parts/draw.ts";
import { RegionPicker } from "../parts/picker.tsx";
import { Empty, ProblemAlert } from "../parts/states.tsx";
import { Table } from "../parts/table.tsx";

interface Props {
  readonly cluster: Cluster;
  readonly filter: string;
}

const keptMax = 100;
const historySeconds = 60;

export function Transactions({ cluster, filter }: Props): JSX.Element {
  const { isAdmin } = usePermissions();
  if (cluster.status === null) return <Empty>Loading…</Empty>;
  const blocked = blockedIn(cluster.nodes.values()).map(describeBlocked);
  return (
    <>
      <RegionPicker cluster={cluster} />
      {blocked.length === 0
        ? <p class="dim">No command is blocked.</p>
        : <ul class="wrong">{blocked.map((text) => <li key={text}>{text}</li>)}</ul>}
      {isAdmin
        ? <Latest cluster={cluster} filter={filter} />
        : <Empty>Transactions show the keys of all callers, so only an admin token may list them.</Empty>}
    </>
  );
}

function Latest({ cluster, filter }: Props): JSX.Element {
  const status = cluster.status!;
  const withKeys = useOwners(status.groups);
  const groups = cluster.scope.groups.filter((group) => isAlive(group, status.nodes)).map(({ name }) => name);
  const latest = useMemo(() => new Map<string, Command>(), [
    cluster.scope.groups.map(({ name }) => name).join(),
  ]);
  const [problem, setProblem] = useState<Problem | null>(null);
  const draw = useDraw();
  useLive(async (signal) => {
    if (groups.length === 0) return;
    let after = secondsBefore(await presentOf(status, signal), historySeconds);
    const onLines = (lines: Command[]): void => {
      after = lines.findLast(({ position }) => position !== undefined)?.position ?? after;
      const transactions = lines.filter(({ kind }) => kind === "txn");
      if (transactions.length === 0) return;
      for (const command of transactions) latest.set(command.position, command);
      for (const position of [...latest.keys()].sort().slice(0, -keptMax)) latest.delete(position);
      draw();
    };
    const onProblem = (problem: Problem | null): void => {
      if (problem?.code === "compacted") after = String(problem.facts["oldest"] ?? "start");
      else setProblem(problem);
    };
    const path = (): string => `${orderPath(groups, status.merge)}&after=${after}`;
    follow<Command>([{ path, onLines, onProblem }], 1, signal);
  }, [groups.join(), latest]);
  const shown = [...latest.values()].filter(({ ops = [] }) =>
    filter === "" || ops.some((op) => targetOf(op).includes(filter))
  ).sort((a, b) => a.position < b.position ? 1 : -1);
  const rows = shown.map(({ position, group, ops = [], count = 0 }) => {
    const owners = ops.map((op) =>
      "log" in op ? undefined : "group" in op ? op.group : groupOf(withKeys, op)
    );
    const texts = ops.map((op) => `${op.op} ${targetOf(op)}`);
    return {
      id: position,
      cells: [
        timeOf(position)?.toTimeString().slice(0, 8) ?? position,
        [...new Set([group, ...owners].filter((name) => name !== undefined))].sort().join(", "),
        <code key="ops">
          {[...texts, ...count > ops.length ? [`${count - ops.length} more`] : []].join(", ")}
        </code>,
      ],
    };
  });
  return (
    <>
      <ProblemAlert problem={problem} />
      <Table
        headings={["ordered", "groups", "checks and operations"]}
        rows={rows}
        empty={filter === "" ? "No recent transactions." : `No recent transaction matches “${filter}”.`}
      />
      <p class="hint">Includes transactions whose checks failed. Under load, this is a sample.</p>
    </>
  );
}
