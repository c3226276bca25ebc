/**
 * Clients that multicast, and two subscribers on every node that resume across restarts: one receives all groups from
 * the first message, the other only some. Every delivered message was sent, and reaches every subscriber once, in one
 * order. Some are sent by a transaction, and then exactly if it commits. `compacted` needs a reason: a lost history, a damaged file, or a message that the listener lacks and a node may evict.
 */
import type { GroupId } from "../../../core/ids.ts";
import { formatPosition, start } from "../../../core/position.ts";
import { spanningGroup } from "../../../core/topology.ts";
import type { DeliveryEvent, IdempotentOptions } from "../../../services/api.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { isDamaged, judgeCompacted, mayEvict } from "../check/message_retention.ts";
import type { Client } from "../client.ts";
import type { Api } from "../fronts.ts";
import type { Incarnation } from "../machine.ts";
import { Uses } from "../check/availability.ts";
import { original } from "../report/calls.ts";
import { follow, type Kit, newValue, type Users } from "./kit.ts";
import { Once, sendWith } from "./once.ts";

/** Delay before a listener subscribes again. */
const againMs = 50;
/** Maximum number of attempts for a message with an idempotency key. */
const triesMax = 8;

/** The transaction that sends a message. It writes a key that is named after the message, and counts on a busy one. */
interface InTxn {
  readonly prefix: string;
  /** It has a check that fails. */
  readonly fails: boolean;
}

const prefixes = ["a-message-", "z-message-"];

interface Sent {
  readonly inTxn: InTxn | null;
  readonly who: string;
  readonly groups: readonly string[];
  /** "" if the outcome is unknown. */
  position: string;
}

interface Listener {
  readonly who: string;
  readonly groups: readonly string[];
  /** Where it began: "" for the start; null for "now", after its next messages had been evicted. */
  from: string | null;
  readonly heard: { readonly position: string; readonly mark: string }[];
  upTo: string;
}

/** A `compacted` that is justified only if the listener lacks a message up to `oldest`. */
interface Eviction {
  readonly listener: Listener;
  readonly oldest: string;
}

export class Messages implements Users {
  readonly counts = { delivered: 0, restarted: 0, repeated: 0, committed: 0, refused: 0 };
  readonly finishesFirst = true;
  readonly #kit: Kit;
  readonly #sent = new Map<string, Sent>();
  readonly #refused = new Map<string, string>();
  /** By machine, the listeners that resume across restarts. `#listeners` has all that ever existed. */
  readonly #persistent = new Map<number, Listener[]>();
  readonly #listeners: Listener[] = [];
  readonly #evictions: Eviction[] = [];
  /** The latest message that has been acknowledged for each group, and acknowledged or delivered by each process. */
  readonly #latest = new Map<object | string, string>();

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, (_, index) => this.#use(this.#kit.client(`caller ${index + 1}`)));
  }

  /** A process is up. Its listeners resume after their last message, and a new one subscribes from the start. */
  started(incarnation: Incarnation): void {
    const { id } = incarnation.machine;
    const names = this.#names;
    const persistent = this.#persistent.get(id) ?? [
      this.#newListener(`n${id}'s listener`, names),
      this.#newListener(`n${id}'s other listener`, [names[id % names.length]!]),
    ];
    this.#persistent.set(id, persistent);
    const fresh = this.#newListener(
      `n${id}'s listener of incarnation ${incarnation.number}`,
      names.slice(0, 1 + incarnation.number % names.length),
    );
    for (const listener of [...persistent, fresh]) this.#listen(incarnation, listener);
  }

  async finish(client: Client): Promise<void> {
    for (const group of this.#names) while (!(await this.#send(client, [group])));
    while (!this.#allHeard(client.node)) await client.pause(20);
    if (this.#chains) {
      for (const prefix of prefixes) while (!await this.#audit(client, prefix)) await client.pause(20);
    }
  }

  /** A delivered message has its transaction's key. A key shows that listeners must get the message, at its version. */
  async #audit(client: Client, prefix: string): Promise<boolean> {
    const heard = this.#listeners.flatMap(({ heard }) => heard);
    const reply = await client.ask((api) =>
      Array.fromAsync(api.kv.list({ prefix, timeoutMs: client.timeoutMs }))
    );
    if (!reply.ok) return false;
    const versions = new Map(reply.value.map(({ key, version }) => [key.slice(prefix.length), version]));
    for (const { mark, position } of heard) {
      if (this.#sent.get(mark)?.inTxn?.prefix !== prefix) continue;
      demand(
        versions.get(keyOf(mark)) === position,
        "integrity",
        () =>
          `${mark} is delivered at ${position}, and its transaction's key has the version ${
            versions.get(keyOf(mark))
          }`,
      );
    }
    for (const [mark, sent] of this.#sent) sent.position ||= versions.get(keyOf(mark)) ?? "";
    return true;
  }

  checkSoFar(): void {
    this.check();
  }

  check(): void {
    const marks = new Map<string, string>();
    for (const listener of this.#listeners) this.#checkListener(listener, marks);
    for (const eviction of this.#evictions) this.#checkEviction(eviction, marks);
    this.#compare();
    this.#checkOrder();
  }

  get #names(): string[] {
    return this.#kit.world.plan.topology.groups.map(({ name }) => name);
  }

  /** Whether messages go to any two groups, and keep their real-time order. */
  get #chains(): boolean {
    const { order, groups } = this.#kit.world.plan.topology;
    return order.merge === "ts" && groups.every(({ spans }) => spans.length === 0);
  }

  async #use(client: Client): Promise<void> {
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      const names = this.#names;
      const several = (this.#chains ? names.length > 1 : names.includes("all")) && client.prng.chance(0.5);
      const groups = !several
        ? [client.prng.pick(names)]
        : this.#chains
        ? client.prng.sample(names, 2)
        : names.slice(0, 2);
      // The message is resent, here or elsewhere, even after a response. Listeners must not see duplicates.
      const answers = client.prng.chance(0.5) ? client.prng.between(1, 3) : null;
      const { plan, upgrade } = this.#kit.world;
      const mayBeInTxn = this.#chains && upgrade.isOver && plan.unvotedUntil === 0;
      const inTxn = mayBeInTxn && client.prng.chance(0.4)
        ? { prefix: client.prng.pick(prefixes), fails: client.prng.chance(0.2) }
        : null;
      await this.#send(client, groups, answers, inTxn);
    }
  }

  /**
   * `answers`: sends with an idempotency key until this many responses have arrived. Null sends once, without a key.
   */
  async #send(
    client: Client,
    groups: readonly string[],
    answers: number | null = null,
    inTxn: InTxn | null = null,
  ): Promise<boolean> {
    const { world } = this.#kit;
    const value = newValue(world, { groups });
    const mark = value.slice(0, 11);
    const ids = groups.map((name): GroupId =>
      world.plan.topology.groups.find((group) => group.name === name)!.id
    );
    // Without a group that spans them, each of them orders the message.
    const carrier = spanningGroup(world.plan.topology, ids);
    const carriers = carrier === null ? ids : [carrier.id];
    if (inTxn?.fails) this.#refused.set(mark, "its transaction has a check that fails");
    const sent: Sent = { inTxn, who: client.name, groups, position: "" };
    this.#sent.set(mark, sent);
    const options = { timeoutMs: client.timeoutMs, ...(answers === null ? {} : { idempotencyKey: mark }) };
    const once = answers === null ? null : new Once(client);
    let [told, unknown, last, isRepeated] = [0, false, "", false];
    for (let tries = 0; told < (answers ?? 1) && tries < (answers === null ? 1 : triesMax); tries++) {
      if (tries > 0) await client.pause(20);
      isRepeated = tries > 0;
      const reply = await client.ask(async (api) => {
        // An attempt may get the position of another. At a paused node, even the first may begin after a repetition.
        const places = [original(Uses.targetOf(api)), ...groups];
        const earlier = places.map((place) =>
          !isRepeated && this.#chains ? this.#latest.get(place) ?? "" : ""
        );
        const position = await sendWith(
          once,
          options,
          async (options) =>
            inTxn === null
              ? (await api.multicast(groups, value, options)).position
              : await this.#commit(api, inTxn, groups, value, options),
        );
        if (inTxn?.fails) return "";
        places.forEach((place, index) => {
          demand(
            position > earlier[index]!,
            index === 0 ? "message-session" : "real-time",
            () =>
              `${client.name} sends ${mark} at ${position}, after ${index === 0 ? "its node" : place} had ${
                earlier[index]
              }`,
          );
          if (index > 0 || place === client.incarnation()?.local && tries === 0) {
            this.#reach(place, position);
          }
        });
        for (const id of carriers) world.acknowledged.acknowledge(value, id, client);
        return position;
      });
      if (reply.ok) {
        const { position } = sent;
        demand(
          position === "" || position === reply.value,
          "message-once",
          () => `${client.name} is told that ${mark} is at ${reply.value}, and was told ${position}`,
        );
        sent.position = reply.value;
        if (told++ > 0) this.counts.repeated++;
        client.moveOn();
      } else {
        unknown ||= reply.outcome === "unknown";
        last = `${reply.code} at n${reply.node}`;
      }
    }
    if (told === 0 && !unknown) this.#refused.set(mark, last);
    return told > 0;
  }

  async #commit(
    api: Api,
    { prefix, fails }: InTxn,
    groups: readonly string[],
    value: string,
    options: IdempotentOptions,
  ): Promise<string> {
    const key = prefix + keyOf(value.slice(0, 11));
    const txn = api.txn().put(key, "").sum(`${prefix}count`).multicast(groups, value);
    // No entry has this version.
    if (fails) txn.check(key, formatPosition(start));
    const { ok, position } = await txn.commit(options);
    demand(ok !== fails, "message-once", () => `the transaction of ${key} at ${position} has ok: ${ok}`);
    this.counts[ok ? "committed" : "refused"]++;
    return position;
  }

  #reach(place: object | string, position: string): void {
    if (position > (this.#latest.get(place) ?? "")) this.#latest.set(place, position);
  }

  #newListener(who: string, groups: readonly string[], from: string | null = ""): Listener {
    const listener: Listener = { who, groups, from, heard: [], upTo: "" };
    this.#listeners.push(listener);
    return listener;
  }

  #listen(incarnation: Incarnation, listener: Listener): void {
    const { world } = this.#kit;
    const after = listener.upTo !== ""
      ? { after: listener.upTo }
      : listener.from === null
      ? {}
      : { after: "start" };
    // The node may lack one of the groups for a while. The listener then resumes later from its position.
    const wait = (): void =>
      void incarnation.after(againMs, () => {
        if (incarnation.up) this.#listen(incarnation, listener);
      });
    follow(world, { api: incarnation.local!, incarnation }, {
      who: listener.who,
      open: (api) => api.deliveries(listener.groups, after),
      options: after,
      expects: ["compacted"],
    }, (event) => {
      if (event.kind === "message") this.#reach(incarnation.local!, event.position);
      return this.#hear(listener, event);
    }).then((error) => {
      if (error?.code === "compacted") {
        if (judgeCompacted(world, listener, error) === "evicted") {
          this.#evictions.push({ listener, oldest: error.facts["oldest"] as string });
        }
        this.#listenAnew(incarnation, listener);
      } else if (error !== null) wait();
    }).catch((error) => world.loop.fail(error));
  }

  #checkEviction(
    { listener: { who, groups, upTo }, oldest }: Eviction,
    marks: Map<string, string>,
  ): void {
    const hasMissed = [...this.#sent].some(([mark, sent]) => {
      const position = sent.position || marks.get(mark);
      // A spanning group evicts its messages together, whichever groups they address.
      return (!this.#chains || this.#reaches(groups, sent.groups)) && !this.#refused.has(mark) &&
        (position === undefined || position > upTo && position <= oldest);
    });
    demand(
      hasMissed,
      "retention",
      () => `${who} got \`compacted\`, and missed nothing from ${upTo} to ${oldest}`,
    );
  }

  /** The listener's next messages have been evicted. A new listener starts from now. */
  #listenAnew(incarnation: Incarnation, old: Listener): void {
    this.counts.restarted++;
    const listener = this.#newListener(old.who, old.groups, null);
    const persistent = this.#persistent.get(incarnation.machine.id)!;
    const at = persistent.indexOf(old);
    if (at >= 0) persistent[at] = listener;
    incarnation.after(againMs, () => {
      if (incarnation.up) this.#listen(incarnation, listener);
    });
  }

  #hear(listener: Listener, event: DeliveryEvent): boolean {
    if (event.kind === "stalled") return true;
    const { who, upTo } = listener;
    if (
      upTo === "" && listener.from === "" &&
      (mayEvict(this.#kit.world, listener) || isDamaged(this.#kit.world, listener))
    ) {
      // It begins at the oldest retained message. The suffix excludes a message at the position of `caught-up`.
      listener.from = event.kind === "message" ? event.position : `${event.position}+`;
    }
    if (event.kind === "caught-up") {
      if (event.position > upTo) listener.upTo = event.position;
      return true;
    }
    this.counts.delivered++;
    demand(
      event.position > upTo,
      "order",
      () => `${who} receives ${event.text().slice(0, 11)} at ${event.position} after it was at ${upTo}`,
    );
    listener.from ??= event.position;
    listener.heard.push({ position: event.position, mark: event.text().slice(0, 11) });
    listener.upTo = event.position;
    return true;
  }

  #allHeard(node: number): boolean {
    const persistent = this.#persistent.get(node) ?? [];
    return persistent.length > 0 &&
      persistent.every(({ groups, upTo }) =>
        [...this.#sent.values()].every((sent) => sent.position <= upTo || !this.#reaches(groups, sent.groups))
      );
  }

  /** A listener of a group receives the messages sent to it and to groups that span it. */
  #reaches(listened: readonly string[], groups: readonly string[]): boolean {
    const { topology } = this.#kit.world.plan;
    const ids = topology.groups.filter(({ name }) => listened.includes(name)).map(({ id }) => id);
    return topology.groups.some(({ name, spans }) =>
      groups.includes(name) && (listened.includes(name) || spans.some((id) => ids.includes(id)))
    );
  }

  #checkListener({ who, groups, from, heard }: Listener, marks: Map<string, string>): void {
    const once = new Set<string>();
    for (const { position, mark } of heard) {
      const sent = this.#sent.get(mark);
      demand(sent !== undefined, "integrity", () => `${who} received ${mark}, which was never sent`);
      demand(!once.has(mark), "integrity", () => `${who} received ${mark} twice`);
      once.add(mark);
      demand(
        !this.#refused.has(mark),
        "outcome",
        () => `${who} received ${mark}, which certainly was not sent (${this.#refused.get(mark)})`,
      );
      demand(
        this.#reaches(groups, sent!.groups),
        "integrity",
        () => `${who} received ${mark}, which was for ${sent!.groups.join(", ")}`,
      );
      const before = marks.get(mark) ?? position;
      demand(
        before === position && (sent!.position === "" || sent!.position === position),
        "integrity",
        () => `${who} received ${mark} at ${position}, and it is at ${before}`,
      );
      marks.set(mark, position);
    }
    const reached = heard.at(-1)?.position ?? "";
    for (const [mark, sent] of this.#sent) {
      if (
        sent.position === "" || from === null || sent.position < from || sent.position > reached ||
        !this.#reaches(groups, sent.groups)
      ) {
        continue;
      }
      demand(
        once.has(mark),
        "validity",
        () =>
          `${who} received ${reached} and never ${mark} at ${sent.position}, sent to ${
            sent.groups.join(", ")
          }`,
      );
    }
  }

  /** Listeners of the same groups must receive the same messages, over the ranges that they have covered. */
  #compare(): void {
    const all = new Map<string, Map<string, string>>();
    const nameOf = ({ groups }: Listener): string => groups.join(" ");
    for (const listener of this.#listeners) {
      const union = all.get(nameOf(listener)) ?? new Map<string, string>();
      all.set(nameOf(listener), union);
      for (const { position, mark } of listener.heard) union.set(position, mark);
    }
    for (const [name, union] of all) {
      const order = [...union].sort(([a], [b]) => a < b ? -1 : 1);
      for (const listener of this.#listeners) {
        const { from, heard, who } = listener;
        if (nameOf(listener) !== name || from === null || heard.length === 0) continue;
        const first = order.findIndex(([position]) => position >= from);
        heard.forEach(({ mark }, index) => {
          const expected = order[first + index]?.[1];
          demand(
            mark === expected,
            "agreement",
            () => `${who} received ${mark} where other listeners of ${name} received ${expected}`,
          );
        });
      }
    }
  }

  /** Checks the order without trusting positions: the union of all sequences has no cycle. */
  #checkOrder(): void {
    const next = new Map<string, Set<string>>();
    const before = new Map<string, number>();
    for (const { heard } of this.#listeners) {
      for (let index = 1; index < heard.length; index++) {
        const [from, to] = [heard[index - 1]!.mark, heard[index]!.mark];
        const targets = next.get(from) ?? new Set<string>();
        next.set(from, targets);
        if (targets.has(to)) continue;
        targets.add(to);
        before.set(to, (before.get(to) ?? 0) + 1);
      }
    }
    const free = [...next.keys()].filter((mark) => !before.has(mark));
    const all = new Set([...next.keys(), ...before.keys()]);
    let sorted = 0;
    for (let mark = free.pop(); mark !== undefined; mark = free.pop()) {
      sorted++;
      for (const to of next.get(mark) ?? []) {
        before.set(to, before.get(to)! - 1);
        if (before.get(to) === 0) free.push(to);
      }
    }
    demand(
      sorted === all.size,
      "acyclic",
      () => `${all.size - sorted} messages lie on cycles of the listeners' orders`,
    );
  }
}

/** The key's group does not get the message, so its files must not have the mark. */
function keyOf(mark: string): string {
  return Buffer.from(mark).toString("hex");
}
