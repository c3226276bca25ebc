/** The links to peers in `/metrics`: what heartbeats measure, and what the links' drivers count. */
import { type Labels, type Page, some } from "./page.ts";
import type { LinkStats, Telemetry } from "../../../security/access/telemetry.ts";

export function writeLinks(page: Page, { view, names, metrics, invited }: Telemetry): void {
  const links = metrics?.links?.() ?? [];
  // An invited node is not reported as missing until it has joined.
  const peers = view().peers.filter(({ node, lastSeenAt }) =>
    Number.isFinite(lastSeenAt) || !invited.includes(node)
  );
  // No label for the driver: the counters continue when another driver takes over.
  const each = (value: (link: LinkStats) => number | null): (readonly [Labels, number])[] =>
    links.flatMap((link) => {
      const known = value(link);
      return known === null ? [] : [[{ peer: link.peer }, known] as const];
    });
  page.gauge(
    "carillon_link_rtt_seconds",
    "Smoothed round-trip time to a peer, of packets over UDP and of heartbeats over HTTP/2.",
    peers.flatMap(({ node, rttMs }) => {
      const link = links.find(({ peer }) => peer === names.node(node));
      const known = link?.rttMs ?? rttMs;
      return known === null
        ? []
        : [[{ peer: names.node(node), transport: link?.driver ?? "" }, known / 1_000] as const];
    }),
  );
  page.gauge(
    "carillon_link_suspected",
    "1 while the peer's heartbeats are overdue.",
    peers.map(({ node, suspected }) => [{ peer: names.node(node) }, suspected ? 1 : 0] as const),
  );
  page.gauge(
    "carillon_link_connected",
    "1 while there is a connection to the peer.",
    each(({ connectedMs }) => connectedMs === null ? 0 : 1),
  );
  page.gauge(
    "carillon_link_loss_ratio",
    "Share of the recently sent packets that were lost.",
    each(({ lossRatio }) => lossRatio),
  );
  page.gauge(
    "carillon_link_mtu_bytes",
    "Size of the largest datagram that is sent.",
    each(({ mtuBytes }) => mtuBytes),
  );
  page.gauge(
    "carillon_link_congestion_window_bytes",
    "Congestion window: bytes that may be in flight.",
    each(({ congestionWindowBytes }) => congestionWindowBytes),
  );
  page.counter("carillon_link_lost_total", "Packets declared lost.", each(({ lost }) => lost));
  page.counter(
    "carillon_link_retransmits_total",
    "Packets retransmitted.",
    each(({ retransmitted }) => retransmitted),
  );
  page.counter("carillon_link_sent_bytes_total", "Bytes sent.", each(({ sentBytes }) => sentBytes));
  page.counter(
    "carillon_link_received_bytes_total",
    "Bytes received.",
    each(({ receivedBytes }) => receivedBytes),
  );
  page.counter("carillon_link_sent_messages_total", "Messages sent.", each(({ sent }) => sent));
  page.counter(
    "carillon_link_received_messages_total",
    "Messages received.",
    each(({ received }) => received),
  );
  page.counter(
    "carillon_link_dropped_messages_total",
    "Messages dropped because there was no connection or the send queue was full.",
    each(({ dropped }) => dropped),
  );
  page.counter(
    "carillon_link_reconnects_total",
    "Established connections that were lost.",
    each(({ reconnects }) => reconnects),
  );
  page.gauge(
    "carillon_link_queued_bytes",
    "Bytes waiting to be sent.",
    each(({ queuedBytes }) => queuedBytes),
  );
  const counts = metrics?.linkCounts?.();
  page.counter("carillon_link_handshakes_total", "Handshakes completed.", some(counts?.handshakes));
  page.counter(
    "carillon_link_handshakes_refused_total",
    "Handshakes refused because the peer is not listed or its settings do not match.",
    some(counts?.handshakesRefused),
  );
  page.counter(
    "carillon_link_datagrams_ignored_total",
    "Datagrams that belong to no connection, were replayed, or could not be decrypted.",
    some(counts?.datagramsIgnored),
  );
}
