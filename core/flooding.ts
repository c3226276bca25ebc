/**
 * Keeps the newest report of every node (see directory.ts), and passes changes on: all of them to neighbours, and this
 * node's own to other contacts. Each peer acknowledges a message before it gets the next, so nothing is sent while nothing
 * changes, and changes accumulate while many things do.
 */
import type { Contacts } from "./contacts.ts";
import type { Context } from "./context.ts";
import type { Millis, NodeId } from "./ids.ts";
import type { Noted, Report, Reports } from "./message.ts";

interface Stored {
  readonly report: Report;
  /** Numbers the changes of this node's table. */
  readonly change: number;
  /** The peer that sent it, which need not get it back. */
  readonly source: Receiver | undefined;
}

/** One incarnation of a peer, for as long as it is a contact of the same kind. */
interface Receiver {
  readonly incarnation: number;
  readonly isNeighbour: boolean;
  /** The peer has everything up to this change. */
  noted: number;
  /** The change up to which the unacknowledged message goes, and when to send it again. */
  sent: { readonly upTo: number; readonly againAt: Millis } | null;
}

/** Bounds a message: reports on this many groups and nodes together. */
const itemsMax = 4_096;

export class Flooding {
  /** An earlier incarnation has left a report that takes precedence over this one's. */
  isOutdated = false;
  readonly #context: Context;
  readonly #contacts: Contacts;
  /** In order of change. */
  readonly #stored = new Map<NodeId, Stored>();
  readonly #receivers = new Map<NodeId, Receiver>();
  /** Each incarnation starts elsewhere, because an acknowledgement to an earlier one is stale. */
  #change: number;
  #version = 0;

  constructor(context: Context, contacts: Contacts) {
    this.#context = context;
    this.#contacts = contacts;
    this.#change = context.incarnation * 2 ** 20;
  }

  get reports(): Report[] {
    return Array.from(this.#stored.values(), ({ report }) => report);
  }

  reportOf(node: NodeId): Report | undefined {
    return this.#stored.get(node)?.report;
  }

  forget(node: NodeId): void {
    this.#stored.delete(node);
  }

  publish(content: Pick<Report, "hears" | "misses" | "groups">): void {
    const { self: node, incarnation, clock } = this.#context;
    // The clock usually exceeds the versions of earlier incarnations, which saves a second attempt.
    this.#version = Math.max(this.#version + 1, Math.floor(clock.last / 1_000));
    this.isOutdated = false;
    this.#store({ node, incarnation, version: this.#version, ...content }, undefined);
  }

  #store(report: Report, source: Receiver | undefined): void {
    this.#stored.delete(report.node);
    this.#stored.set(report.node, { report, change: ++this.#change, source });
  }

  /** Returns whether any of the reports was new. */
  onReports(from: NodeId, { upTo, reports }: Reports): boolean {
    const { self, incarnation, out } = this.#context;
    const before = this.#change;
    for (const report of reports) {
      if (report.version >= 2 ** 52 || !isNewer(report, this.reportOf(report.node))) continue;
      if (report.node !== self) this.#store(report, this.#receivers.get(from));
      else {
        this.#version = Math.max(this.#version, report.version);
        this.isOutdated = true;
      }
    }
    out.send([from], { kind: "noted", incarnation, upTo });
    return this.#change !== before;
  }

  onNoted(from: NodeId, { incarnation, upTo }: Noted): void {
    const receiver = this.#receivers.get(from);
    if (receiver?.incarnation !== incarnation || receiver.sent?.upTo !== upTo) return;
    receiver.noted = upTo;
    receiver.sent = null;
  }

  /** Heartbeats wake the node often enough for the resends. */
  flush(): void {
    const { peers, now } = this.#context;
    if (peers.indirect === null) return;
    for (const node of this.#receivers.keys()) if (!peers.has(node)) this.#receivers.delete(node);
    for (const node of peers.nodes) {
      if (!peers.isHeard(node)) continue;
      const [incarnation, isNeighbour] = [peers.incarnationOf(node), this.#contacts.isNeighbour(node)];
      let receiver = this.#receivers.get(node);
      if (receiver?.incarnation !== incarnation || receiver.isNeighbour !== isNeighbour) {
        this.#receivers.set(node, receiver = { incarnation, isNeighbour, noted: 0, sent: null });
      }
      const isDue = receiver.noted !== this.#change && now >= (receiver.sent?.againAt ?? now);
      if (isDue && peers.hears(node, now)) this.#send(node, receiver);
    }
  }

  #send(node: NodeId, receiver: Receiver): void {
    const { self, peers, now, limits, out } = this.#context;
    const reports: Report[] = [];
    // A repeated message ends where the first did, so that a late acknowledgement still counts.
    let upTo = receiver.sent?.upTo ?? this.#change;
    let items = 0;
    for (const { report, change, source } of this.#stored.values()) {
      if (change > upTo) break;
      if (change <= receiver.noted || source === receiver || !receiver.isNeighbour && report.node !== self) {
        continue;
      }
      reports.push(report);
      items += 1 + report.groups.length;
      if (items >= itemsMax) upTo = change;
    }
    if (reports.length === 0) {
      receiver.noted = upTo;
      receiver.sent = null;
      return;
    }
    receiver.sent = { upTo, againAt: now + limits.resendMs + 2 * peers.rttMs(node) };
    out.send([node], { kind: "reports", upTo, reports });
  }
}

function isNewer(report: Report, known: Report | undefined): boolean {
  return known === undefined ||
    (report.version - known.version || report.incarnation - known.incarnation) > 0;
}
