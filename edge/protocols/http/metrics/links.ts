/** The links to peers in `/metrics`: what heartbeats measure, and what the links' drivers count. */
import type { Telemetry } from "../../../access/telemetry.ts";
import { type Page, seconds } from "./page.ts";

export function writeLinks(page: Page, { view, names, metrics, invited }: Telemetry): void {
  const links = metrics?.links?.() ?? [];
  // An invited node is not reported as missing until it has joined.
  const peers = view().peers.filter(({ node, lastSeenAt }) =>
    Number.isFinite(lastSeenAt) || !invited.includes(node)
  );
  page.gauge(
    "carillon_link_rtt_seconds",
    "Smoothed round-trip time to a peer, of packets over UDP and of heartbeats over HTTP/2.",
    peers.map(({ node, rttMs }) => {
      const link = links.find(({ peer }) => peer === names.node(node));
      return [{ peer: names.node(node), transport: link?.driver ?? "" }, seconds(link?.rttMs ?? rttMs)];
    }),
  );
  page.gauge(
    "carillon_link_suspected",
    "1 while the peer's heartbeats are overdue.",
    peers.map(({ node, suspected }) => [{ peer: names.node(node) }, suspected]),
  );
  // No label for the driver: the counters continue when another driver takes over.
  const link = page.each(links, ({ peer }) => ({ peer }));
  link.gauge(
    "carillon_link_connected",
    "1 while there is a connection to the peer.",
    (stats) => stats.connectedMs !== null,
  );
  link.gauge(
    "carillon_link_loss_ratio",
    "Share of the recently sent packets that were lost.",
    (stats) => stats.lossRatio,
  );
  link.gauge(
    "carillon_link_mtu_bytes",
    "Size of the largest datagram that is sent.",
    (stats) => stats.mtuBytes,
  );
  link.gauge(
    "carillon_link_congestion_window_bytes",
    "Congestion window: bytes that may be in flight.",
    (stats) => stats.congestionWindowBytes,
  );
  link.counter("carillon_link_lost_total", "Packets declared lost.", (stats) => stats.lost);
  link.counter("carillon_link_retransmits_total", "Packets retransmitted.", (stats) => stats.retransmitted);
  link.counter("carillon_link_sent_bytes_total", "Bytes sent.", (stats) => stats.sentBytes);
  link.counter("carillon_link_received_bytes_total", "Bytes received.", (stats) => stats.receivedBytes);
  link.counter("carillon_link_sent_messages_total", "Messages sent.", (stats) => stats.sent);
  link.counter("carillon_link_received_messages_total", "Messages received.", (stats) => stats.received);
  link.counter(
    "carillon_link_dropped_messages_total",
    "Messages dropped because there was no connection or the send queue was full.",
    (stats) => stats.dropped,
  );
  link.counter(
    "carillon_link_reconnects_total",
    "Established connections that were lost.",
    (stats) => stats.reconnects,
  );
  link.gauge("carillon_link_queued_bytes", "Bytes waiting to be sent.", (stats) => stats.queuedBytes);
  const counts = metrics?.linkCounts?.();
  page.counter("carillon_link_handshakes_total", "Handshakes completed.", counts?.handshakes);
  page.counter(
    "carillon_link_handshakes_refused_total",
    "Handshakes refused because the peer is not listed or its settings do not match.",
    counts?.handshakesRefused,
  );
  page.counter(
    "carillon_link_datagrams_ignored_total",
    "Datagrams that belong to no connection, were replayed, or could not be decrypted.",
    counts?.datagramsIgnored,
  );
}
