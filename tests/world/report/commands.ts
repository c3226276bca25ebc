/**
 * Records what nodes do with calls: the requests that wait at each, the commands that its replicas receive, and those that they
 * park. A command's header has its origin and the number of its request, so a command is named after that request at every node.
 */
import type { Delivery } from "../../../core/effects.ts";
import type { GroupId, Millis, NodeId, Origin } from "../../../core/ids.ts";
import { multiGroupBatch, readMultiGroup } from "../../../core/multi_group.ts";
import { formatPosition, type Position } from "../../../core/position.ts";
import type { RunningNode } from "../../../edge/node/start_node.ts";
import { eachDelivered, headerBytes } from "../../../services/machines/command.ts";
import { type Claim, keysOf, logOf } from "../../../services/machines/parking/claims.ts";
import { type Parked, readParked } from "../../../services/machines/parking/parked.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { Replicas } from "../../../services/replica/replicas.ts";
import type { Call } from "../../../services/replica/requests.ts";
import type { Incarnation } from "../machine.ts";
import { show, showError, valuesIn } from "./show.ts";
import type { Timeline } from "./timeline.ts";

export interface Request {
  /** Such as `n2.1#17`: the node, its incarnation and the request's number. */
  readonly name: string;
  readonly text: string;
  readonly beganAt: Millis;
}

/** By service number; see services/machines/command.ts. */
const services = [
  "kv",
  "log",
  "multicast",
  "catalog",
  "txn",
  "queue",
  "decision",
  "retention",
  "log-move",
  "arbiter",
];
const claimsShownMax = 6;

export class Commands {
  readonly #timeline: Timeline;
  /** By origin and number. */
  readonly #requests = new Map<string, Request>();
  readonly #pending = new WeakMap<Incarnation, Set<Request>>();
  /** How each parked command was last described. */
  readonly #parked = new WeakMap<Replica, ReadonlyMap<Parked, string>>();

  constructor(timeline: Timeline) {
    this.#timeline = timeline;
  }

  pendingAt(incarnation: Incarnation): readonly Request[] {
    return [...this.#pending.get(incarnation) ?? []];
  }

  /** Call this before the node's replicas subscribe. */
  observeDeliveries(incarnation: Incarnation, { orderer }: RunningNode): void {
    const subscribe = orderer.subscribe.bind(orderer);
    orderer.subscribe = (options) =>
      subscribe({
        ...options,
        onDelivery: (delivery) => {
          const replica = incarnation.services?.replicas.find(({ groups }) => groups === options.groups);
          try {
            this.#timeline.within(replica?.home ?? delivery.group, () => options.onDelivery(delivery));
          } finally {
            if (replica !== undefined) this.#delivered(incarnation, replica, delivery);
          }
        },
      });
  }

  observeRequests(incarnation: Incarnation): void {
    const { requests, orderer } = incarnation.services!.context;
    const node = incarnation.machine.id;
    const pending = new Set<Request>();
    this.#pending.set(incarnation, pending);
    const add = ({ name }: Request, text: string): void =>
      this.#timeline.add({ kind: "wait", node, text: `${name} ${text}`, links: [name] });
    const [ask, enterPhase] = [requests.ask.bind(requests), requests.enterPhase.bind(requests)];
    requests.ask = <T>(call: Call, start: (request: number) => void): Promise<T> => {
      let request: Request | undefined;
      const answer = ask<T>(call, (number) => {
        const name = `n${node}.${incarnation.number}#${number}`;
        request = { name, text: call.what(), beganAt: this.#timeline.now };
        this.#requests.set(`${orderer.origin} ${number}`, request);
        pending.add(request);
        add(request, `begins: ${request.text}${this.#awaitedBy(call)}`);
        start(number);
      });
      const end = (how: string): void => {
        if (request === undefined) return;
        pending.delete(request);
        add(request, `after ${(this.#timeline.now - request.beganAt).toFixed(1)} ms ${how}`);
      };
      answer.then(
        (value) => end(value === undefined ? "succeeds" : `gets ${show(value)}`),
        (error) => end(`fails with ${showError(error)}`),
      );
      return answer;
    };
    requests.enterPhase = (number, phase) => {
      const request = this.#requests.get(`${orderer.origin} ${number}`);
      if (request !== undefined && pending.has(request)) add(request, `enters the phase ${phase}`);
      enterPhase(number, phase);
    };
  }

  /** Records what has changed among the replica's parked commands. */
  pollParked(incarnation: Incarnation, replica: Replica): void {
    const before = this.#parked.get(replica) ?? new Map<Parked, string>();
    const now = new Map(Array.from(replica.parking.all, (parked) => [parked, this.#stateOf(parked)]));
    this.#parked.set(replica, now);
    const add = (parked: Parked, text: string): void =>
      this.#add("park", incarnation.machine.id, replica, parked, text);
    for (const parked of before.keys()) {
      if (now.has(parked)) continue;
      const how = parked.participants.length === 0 ? "" : ` with the outcome ${parked.outcome}`;
      add(parked, `leaves${how}: ${this.#claimed(incarnation, replica, parked.claims)}`);
    }
    for (const [parked, state] of now) if (state !== before.get(parked)) add(parked, state);
  }

  describeParked(parked: Parked): string {
    return `${this.#titleOf(parked)}: ${this.#stateOf(parked)}; ${parked.claims.map(showClaim).join(", ")}`;
  }

  #delivered(incarnation: Incarnation, replica: Replica, delivery: Delivery): void {
    const batch = multiGroupBatch(delivery.entry);
    const header = batch && readMultiGroup(batch.bytes);
    const { order } = incarnation.node!.orderer.topology;
    eachDelivered(delivery, order, (position: Position, all, at, end, origin: Origin) => {
      const bytes = all.subarray(at, end);
      const flags = { participants: [], isShared: false, isDelegated: false };
      const taken = { position, origin: header?.delegatedBy ?? origin, bytes, ...flags };
      const command = bytes.byteLength < headerBytes ? null : readParked(taken, null, new Reader());
      if (command === null) return;
      command.claims = replica.parking.claimsOf(
        command.service,
        position,
        bytes,
        command.bodyAt,
        batch !== null,
      );
      const remarks = [
        services[command.service],
        header && `for ${header.parts.map(({ group }) => this.#timeline.nameOf(group)).join(" and ")}`,
        command.keyed && `idempotency key ${show(command.keyed.key)}`,
        valuesIn(bytes.subarray(command.bodyAt)).slice(0, claimsShownMax).join(" "),
        replica.parking.find(command.name) && "is parked",
        this.#claimed(incarnation, replica, command.claims),
      ];
      this.#add("log", incarnation.machine.id, replica, command, remarks.filter(Boolean).join("; "));
    });
    this.pollParked(incarnation, replica);
  }

  #add(kind: "log" | "park", node: NodeId, { home }: Replica, command: Parked, text: string): void {
    const request = this.#requests.get(`${command.origin} ${command.request}`);
    const links = [formatPosition(command.position), ...request ? [request.name] : []];
    const { claims } = command;
    this.#timeline.add({
      kind,
      node,
      group: home,
      text: `${this.#titleOf(command)}: ${text}`,
      links,
      claims,
    });
  }

  #titleOf({ position, origin, request: number }: Parked): string {
    const request = this.#requests.get(`${origin} ${number}`);
    const source = request ? `${request.name} (${request.text})` : `from n${Math.floor(origin / 2 ** 32)}`;
    return `${formatPosition(position)} ${source}`;
  }

  /** With the state that each written key and log has now, after the whole delivery. */
  #claimed({ services }: Incarnation, { home }: Replica, claims: readonly Claim[]): string {
    const shown = claims.slice(0, claimsShownMax).map((claim) => {
      const state = claim.writes && claim.to === null && stateOf(services!.context.replicas, home, claim);
      return showClaim(claim) + (state ? ` (now ${state})` : "");
    });
    return [...shown, ...claims.length > claimsShownMax ? [`${claims.length} claims in all`] : []].join(", ");
  }

  #stateOf(parked: Parked): string {
    const { participants, waitsFor, vote, decision, outcome, blockedBy, isVoid, prepares, stage, action } =
      parked;
    const names = (groups: readonly number[]): string =>
      groups.map((id) => this.#timeline.nameOf(id)).join(" ");
    const [first] = waitsFor;
    return [
      participants.length > 0 ? `voters ${names(participants)}` : "needs no votes",
      first && `behind ${formatPosition(first.position)}`,
      vote && `votes ${vote.isYes ? "yes" : "no"}`,
      participants.length > 1 && !prepares && "votes alone decide",
      stage.result && `is prepared to ${stage.result}`,
      stage.phase !== "open" &&
      `is ${stage.phase}${stage.without.length > 0 ? ` without ${names(stage.without)}` : ""}`,
      outcome === null && action?.kind === "propose" && `proposes ${action.ending} to the arbiter`,
      decision !== null && `knows the decision ${decision ? "commit" : isVoid ? "void" : "abort"}`,
      outcome && `has logged ${outcome}`,
      blockedBy && `blocked by ${names(blockedBy)}`,
    ].filter(Boolean).join(", ");
  }

  #awaitedBy({ replica, asksQuorum, cause }: Call): string {
    const awaited = replica &&
      `${asksQuorum ? "a quorum" : "the replica"} of ${this.#timeline.nameOf(replica.home)}`;
    return [awaited && `; waits for ${awaited}`, cause && `; ${cause}`].filter(Boolean).join("");
  }
}

function stateOf({ kvs, logs, queues }: Replicas, group: GroupId, claim: Claim): string | undefined {
  const [key, log] = [keysOf(claim)?.from, logOf(claim)];
  if (key !== undefined) {
    const version = kvs.get(group)?.machine.versionOf(key);
    return version === null ? "absent" : version && formatPosition(version);
  }
  const extent = log === null ? undefined : logs.get(group)?.machine.extent(log);
  if (extent === undefined) return undefined;
  const consumers = Array.from(
    queues.get(group)?.machine.of(log!) ?? [],
    ([name, { next, done, open }]) =>
      `consumer ${show(name)} ${show({ next, done, open: [...open.keys()] })}`,
  );
  return [show(extent), ...consumers].join(", ");
}

function showClaim(claim: Claim): string {
  const [keys, log] = [keysOf(claim), logOf(claim)];
  const verb = claim.writes ? "writes" : "reads";
  if (keys === null) return `${verb} ${log === null ? "messages" : `the log ${show(log)}`}`;
  return claim.to === null
    ? `${verb} ${show(keys.from)}`
    : `${verb} ${show(keys.from)} up to ${show(keys.to)}`;
}
