/** Findings about membership: groups without fault tolerance, and nodes that are absent on purpose. */
import type { ClusterConfig } from "../../cluster/control.ts";
import { isPlaced } from "../../cluster/regions/owner.ts";
import type { Deployment } from "../../runtime.ts";
import { type Finding, type Report, warning } from "./findings.ts";

type Group = ClusterConfig["groups"][number];

export function membershipFindings(
  cluster: ClusterConfig,
  deployment?: Deployment,
  stopped: readonly string[] = [],
): Finding[] {
  return [
    ...invitedIn(cluster).map((name) =>
      warning(
        `node ${name}`,
        "was invited but has not joined yet",
        deployment !== undefined
          ? `install and start it: carillon rollout up ${name}`
          : `run the printed command on its machine, or withdraw the invitation: carillon nodes remove ${name}`,
      )
    ),
    ...namesIn(cluster, "drained").map((name) =>
      stopped.includes(name)
        ? warning(
          `node ${name}`,
          "is drained and stopped",
          `when it runs again: carillon nodes drain ${name} --undo`,
        )
        : warning(`node ${name}`, "is drained and serves no clients", `carillon nodes drain ${name} --undo`)
    ),
    // The group of a region or of global data is judged by its policy.
    ...cluster.groups.filter(({ name }) => !isPlaced(cluster, name))
      .flatMap((group) => ofGroup(group, namesIn(cluster, "member"))),
  ];
}

/** Invited machines that no group depends on. An acceptor that has not joined is missing like any other. */
export function invitedIn(cluster: ClusterConfig | null): string[] {
  return namesIn(cluster, "invited").filter((name) =>
    cluster!.groups.every(({ acceptors }) => !acceptors.includes(name))
  );
}

/** The drained nodes that respond neither to `doctor` nor to any peer, as during maintenance. */
export function stoppedIn(cluster: ClusterConfig | null, reports: readonly Report[]): string[] {
  return namesIn(cluster, "drained").filter((name) =>
    reports.every((report) =>
      report.name === name
        ? report.trouble !== null && report.remedy === undefined
        : !report.links?.links.some(({ peer, connected }) => peer === name && connected)
    )
  );
}

/** Returns the report without the symptoms of an invitation or a planned stop, which have findings of their own. */
export function withoutExpected(
  report: Report,
  cluster: ClusterConfig | null,
  stopped: readonly string[] = [],
): Report {
  const { name, links } = report;
  const absent = [...invitedIn(cluster), ...stopped];
  const isDrained = namesIn(cluster, "drained").includes(name);
  return {
    ...report,
    isDrained,
    isStopped: stopped.includes(name),
    links: links && { ...links, links: links.links.filter(({ peer }) => !absent.includes(peer)) },
  };
}

/** Warns of a group that stops when one node fails, unless the whole cluster is one node. */
function ofGroup({ name, acceptors, q1, q2 }: Group, members: readonly string[]): Finding[] {
  const { length: count } = acceptors;
  if (members.length < 2 || count > Math.max(q1, q2)) return [];
  const text = count === 1
    ? `has one acceptor, ${acceptors[0]}, among ${members.length} nodes: it stops if that node fails`
    : `needs all of its ${count} acceptors: it can stop if one of ${acceptors.join(", ")} fails`;
  const majority = Math.floor(count / 2) + 1;
  const three = [...new Set([...acceptors, ...members])].slice(0, 3);
  const remedy = count >= 3
    ? `carillon groups set ${name} --q1 ${majority} --q2 ${majority}`
    : three.length === 3
    ? `carillon groups set ${name} --acceptors ${three.join()}`
    : "add a third node, and make it an acceptor: carillon nodes invite --help";
  return [warning(`group ${name}`, text, remedy)];
}

function namesIn(cluster: ClusterConfig | null, state: ClusterConfig["nodes"][number]["state"]): string[] {
  return cluster?.nodes.filter((node) => node.state === state).map(({ name }) => name) ?? [];
}
