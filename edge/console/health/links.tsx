/**
 * The links of the nodes in scope: one row per node, and one column per peer or, with more nodes, per region. They are
 * read from the metrics, because `/v1/links` would make each node contact every region.
 */
import type { JSX } from "preact";
import type { Cluster } from "../api/cluster.ts";
import type { Node } from "../api/scope.ts";
import { type Sample, type Samples, seriesOf } from "./metrics.ts";

const nodeColumnsMax = 5;

interface Column {
  readonly name: string;
  readonly peers: readonly Node[];
}

export function Links(
  { cluster: { status, scope }, samples }: { readonly cluster: Cluster; readonly samples: Samples },
): JSX.Element {
  const others = status!.nodes.filter((node) => scope.nodes.every(({ name }) => name !== node.name));
  const isByNode = status!.nodes.length <= nodeColumnsMax;
  const columns: Column[] = isByNode ? scope.nodes.map((node) => ({ name: node.name, peers: [node] })) : [
    ...scope.regions.map(({ name, nodes }) => ({ name, peers: nodes })),
    ...others.length === 0 ? [] : [{ name: "other regions", peers: others }],
  ];
  return (
    <section>
      <h2>Links {!isByNode && <small>the slowest to each region</small>}</h2>
      <div class="scrolls">
        <table class="matrix">
          <thead>
            <tr>
              <th>from, to</th>
              {columns.map(({ name }) => <th key={name}>{name}</th>)}
            </tr>
          </thead>
          <tbody>
            {scope.nodes.map(({ name: from }) => (
              <tr key={from}>
                <th>{from}</th>
                {columns.map(({ name, peers }) => (
                  <Cell
                    key={name}
                    peers={peers.map((peer) => peer.name).filter((peer) => peer !== from)}
                    sample={samples.get(from)?.[1]}
                  />
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </section>
  );
}

function Cell(
  { peers, sample }: { readonly peers: string[]; readonly sample: Sample | undefined },
): JSX.Element {
  if (peers.length === 0) return <td class="self" />;
  if (sample === undefined) return <td class="dim">unknown</td>;
  const where = (name: string, among: readonly string[]) =>
    seriesOf(sample, `carillon_link_${name}`).filter(({ labels }) => among.includes(labels["peer"]!));
  const peersWith = (name: string): string[] =>
    where(name, peers).filter(({ value }) => value === 1).map(({ labels }) => labels["peer"]!);
  const lost = peersWith("suspected");
  const linked = peersWith("connected").filter((peer) => !lost.includes(peer));
  const trips = where("rtt_seconds", linked);
  const ms = Math.max(...trips.map(({ value }) => value * 1_000));
  const loss = Math.max(...where("loss_ratio", linked).map(({ value }) => value * 100));
  return (
    <td>
      {trips.length > 0 && `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`}
      {trips.length > 0 && (
        <small>
          {[...new Set(trips.map(({ labels }) => labels["transport"]))].join(", ")}
          {loss >= 0 && ` · ${loss.toFixed(loss < 10 ? 1 : 0)} % loss`}
        </small>
      )}
      {lost.length > 0 && (
        <div class="broken">
          {peers.length > 1 && `${lost.length === 1 ? lost[0] : lost.length} `}unreachable
        </div>
      )}
      {trips.length + lost.length === 0 && <span class="dim">{linked.length > 0 ? "…" : "no link"}</span>}
    </td>
  );
}
