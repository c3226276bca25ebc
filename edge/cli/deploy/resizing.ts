/** Chooses the nodes to add and to remove for a change of machines, with their names and ports. It does no I/O. */
import { refuse } from "../../config/read.ts";
import { type Cluster, withScheme } from "./cluster.ts";
import { nameInSlot, perMachineMax, portStep } from "./machines.ts";
import { type DeployNode, hostOf, inUrl, ownEndpoint, ownPort, type Platform } from "./platform.ts";

export interface Resizing {
  readonly added: readonly DeployNode[];
  readonly removed: readonly DeployNode[];
}

export interface NewMachines {
  readonly names: readonly string[];
  readonly region?: string | undefined;
  readonly zone?: string | undefined;
  /** Default: as many as on the region's last machine. */
  readonly count?: number | undefined;
}

/** The nodes of the machine with this name or address, or else the node with this name. `host:NAME` is never a node. */
export function nodesNamed(nodes: readonly DeployNode[], name: string): readonly DeployNode[] {
  const machine = name.replace(/^host:/, "");
  const hosted = nodes.filter((node) => node.host === machine || hostOf(node) === machine.toLowerCase());
  const own = nodes.find((node) => node.name === name);
  return own === undefined || hosted.includes(own) && own.host !== undefined ? hosted : [own];
}

/** A machine that the directory lists already needs no further node. */
export function nodesForMachines(cluster: Cluster, platform: Platform, wanted: NewMachines): DeployNode[] {
  const nodes: DeployNode[] = [...cluster.nodes];
  for (const name of wanted.names) {
    const what = `--add ${name}`;
    const [known] = nodesNamed(nodes, name);
    if (known !== undefined) {
      if (platform.dataOf !== undefined && hostOf(known) !== name.toLowerCase()) {
        refuse(`${what}: the cluster knows the machine ${hostOf(known)} by that name; choose another`);
      }
      if ((wanted.region ?? regionOf(known)) === regionOf(known)) continue;
      refuse(`${what}: it is in the region ${regionOf(known)} already`);
    }
    const region = regionFor(name, wanted.region, nodes);
    const peers = nodes.filter((node) => regionOf(node) === region);
    if (platform.dataOf === undefined) {
      const { label, listen } = cluster;
      const options = {
        index: nodes.length,
        label,
        listen,
        ...cluster.regions.length > 0 && { ordinal: peers.length },
      };
      const node = withScheme(cluster, platform.place({ name, region }, options));
      if (node.name !== name) refuse(`${what}: on this platform, the next node of ${region} is ${node.name}`);
      nodes.push({ ...node, region });
      continue;
    }
    const zones = [...new Set(peers.flatMap(({ zone }) => zone ?? []))];
    // Without one, it would count as a zone of its own.
    if (zones.length > 0 && wanted.zone === undefined) {
      refuse(`${what}: add --zone; ${region} has ${zones.join(", ")}`);
    }
    const model = peers.filter((node) => hostOf(node) === hostOf(peers.at(-1)!));
    const count = wanted.count ?? (model[0]!.host === undefined ? 1 : model.length);
    const first = {
      ...onHost(model[0]!, name, cluster),
      name: name.replaceAll(":", "-").replace(/^-/, "n-"),
      region,
      ...wanted.zone !== undefined && { zone: wanted.zone },
    };
    if (count === 1 && isFree(first, nodes, cluster)) nodes.push(first);
    else {for (let made = 0; made < count; made++) {
        nodes.push(nextBeside({ ...first, host: first.name }, nodes, cluster));
      }}
  }
  const added = nodes.slice(cluster.nodes.length);
  // In each region, successive nodes are on different machines, as in a new cluster.
  return added.toSorted((one, other) => linkPortOf(one) - linkPortOf(other));
}

/** Gives each machine of `chosen` this number of nodes. Those with the highest ports leave. */
export function nodesPerMachine(cluster: Cluster, chosen: readonly DeployNode[], count: number): Resizing {
  const nodes: DeployNode[] = [...cluster.nodes];
  const machines = [...Map.groupBy(nodes, hostOf).values()].filter((own) =>
    own.some(({ name }) => chosen.some((one) => one.name === name))
  )
    .map((own) => own.toSorted((one, other) => linkPortOf(one) - linkPortOf(other)));
  for (let slot = 1; slot < count; slot++) {
    for (const [first] of machines.filter(({ length }) => length <= slot)) {
      // The cluster takes the name of a node without a host for that of its host.
      nodes.push(nextBeside({ host: first!.name, ...first! }, nodes, cluster));
    }
  }
  return { added: nodes.slice(cluster.nodes.length), removed: machines.flatMap((own) => own.slice(count)) };
}

function regionFor(machine: string, given: string | undefined, nodes: readonly DeployNode[]): string {
  const regions = [...new Set(nodes.map(regionOf))];
  const fitting = regions.filter((name) =>
    given === undefined
      ? regions.length === 1 || `-${machine.replaceAll(".", "-")}-`.includes(`-${name}-`)
      : name === given
  );
  if (fitting.length === 1) return fitting[0]!;
  refuse(
    `--add ${machine}: choose one of ${
      regions.join(", ")
    } with --region, or use "carillon rollout add-region"`,
  );
}

/** The addresses of `model` on another machine. */
function onHost(model: DeployNode, host: string, cluster: Cluster): Pick<DeployNode, "link" | "http"> {
  const { protocol, hostname, port } = new URL(model.http);
  const link = `${inUrl(host)}:${linkPortOf(model)}`;
  // Another host in the URL is that of a proxy, which does not know the new machine.
  const { http } = hostname === inUrl(hostOf(model))
    ? { http: `${protocol}//${inUrl(host)}${port && `:${port}`}` }
    : withScheme(cluster, ownEndpoint({ name: host, link }, cluster));
  return { link, http };
}

/** A further node for the machine of `first`, with the lowest ports and the first letter that are free. */
function nextBeside(
  first: DeployNode & { readonly host: string },
  nodes: readonly DeployNode[],
  cluster: Cluster,
): DeployNode {
  const { host, zone } = first;
  const url = new URL(first.http);
  const port = ownPort(first, cluster.tls.files !== null) ??
    refuse(
      `several nodes on ${host}: ${first.http} is the URL of a proxy, and each node needs a port of its own`,
    );
  const used = nodes.filter((node) => hostOf(node) === hostOf(first))
    .flatMap((node) => [linkPortOf(node), Number(new URL(node.http).port)]);
  let slot = 0;
  while ([port, linkPortOf(first)].some((base) => used.includes(base + slot * portStep))) slot++;
  const link = `${inUrl(hostOf(first))}:${linkPortOf(first) + slot * portStep}`;
  const http = `${url.protocol}//${url.hostname}:${port + slot * portStep}`;
  for (let letter = 0; letter < perMachineMax; letter++) {
    const name = nameInSlot(host, (slot + letter) % perMachineMax);
    const node = { name, region: regionOf(first), ...zone !== undefined && { zone }, host, link, http };
    if (isFree(node, nodes, cluster)) return node;
  }
  refuse(`another node on ${host}: all ${perMachineMax} names are taken`);
}

/** A removed node of `carillon.toml` can return only as its entry describes it, because it reads that entry. */
function isFree(node: DeployNode, nodes: readonly DeployNode[], { listed = [] }: Cluster): boolean {
  const describe = (one: DeployNode): string =>
    [regionOf(one), one.zone, one.host, one.link, one.http].join();
  return nodes.every(({ name }) => name !== node.name) &&
    listed.every((one) => one.name !== node.name || one.isInvited || describe(one) === describe(node));
}

function linkPortOf({ link }: DeployNode): number {
  return Number(link.split(":").at(-1));
}

function regionOf({ region = "local" }: DeployNode): string {
  return region;
}
