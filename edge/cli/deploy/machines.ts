/**
 * Several nodes on one machine. A node uses one core, so this is how a cluster uses the others.
 *
 * Each node gets a drop-in with a percentage of the memory, because `deploy` does not know a machine's size, and a limit in the
 * shared unit would change on all machines when one gets another node. Docker has no relative limit, and Kubernetes and Fly choose
 * the machines, so only systemd supports this.
 */
import { type Address, formatAddress } from "../../config/read.ts";
import { variableOf } from "../../config/settings.ts";
import { asHost, type DeployNode, ownPort, type Plan, ports } from "./platform.ts";

/** Their names end with a letter each. */
export const perMachineMax = 26;
/** The rest is for the system. */
const nodesMemoryPercent = 90;
export const portStep = 10;

export interface Machine {
  readonly name: string;
  readonly region?: string;
}

/** In each region, successive nodes are on different machines, and so are the roles that follow their order. */
export function nodesOn(machines: readonly Machine[], count: number): DeployNode[] {
  return [...new Set(machines.map(({ region }) => region))].flatMap((region) =>
    Array.from(
      { length: count },
      (_, slot) =>
        machines.filter((machine) => machine.region === region).map((machine) => ({
          ...machine,
          name: nameInSlot(machine.name, slot),
          host: machine.name,
          link: `${asHost(machine.name)}:${ports.link + slot * portStep}`,
          http: `http://${machine.name}:${ports.http + slot * portStep}`,
        })),
    ).flat()
  );
}

export function nameInSlot(machine: string, slot: number): string {
  return `${machine}-${(10 + slot).toString(36)}`;
}

/** All nodes read one `listen.http`, so one that has a `host` replaces its port with that of its own URL. */
export function listenOf(
  node: DeployNode,
  { listen, isTls }: Pick<Plan, "listen" | "isTls">,
): Address | null {
  if (node.host === undefined || listen === null) return listen;
  return { ...listen, port: ownPort(node, isTls) ?? listen.port };
}

/** As NAME=VALUE. An added node is in no file that it reads, so it needs these. */
export function domainVariables({ zone, host }: DeployNode): string[] {
  return [
    ...zone === undefined ? [] : [`${variableOf("node.zone")}=${zone}`],
    ...host === undefined ? [] : [`${variableOf("node.host")}=${host}`],
  ];
}

/** The lines that a node adds to the unit of all nodes: its failure domains, its port, and its share of the machine's memory. */
export function unitLinesOf(node: DeployNode, plan: Plan): string[] {
  const listen = listenOf(node, plan);
  const count = plan.nodes.filter(({ host }) => host !== undefined && host === node.host).length;
  return [
    ...domainVariables(node).map((assignment) => `Environment=${assignment}`),
    ...listen === null || listen.port === plan.listen?.port
      ? []
      : [`Environment=${variableOf("listen.http")}=${formatAddress(listen)}`],
    // Without `node.memoryMb`, a node takes the limit of its control group as its budget.
    ...count > 1 && plan.memoryMb === undefined
      ? [`MemoryMax=${Math.floor(nodesMemoryPercent / count)}%`]
      : [],
  ];
}
