/** Gathers a node's effects until the next drain. */
import type {
  BlockedSubscription,
  Confirmation,
  Contest,
  Delivery,
  Effects,
  Envelope,
  JournalRecord,
  Lost,
  Miss,
  ReadRequest,
  Refusal,
  Trim,
} from "./effects.ts";
import type { GroupId, Lsn, Millis, NodeId } from "./ids.ts";
import type { Message } from "./message.ts";

const noneBlocked: readonly BlockedSubscription[] = [];
const noMisses: readonly Miss[] = [];

export class Outbox {
  #send: Envelope[] = [];
  #records: JournalRecord[] = [];
  #sendAfterPersist: Envelope[] = [];
  #reads: ReadRequest[] = [];
  #deliveries: Delivery[] = [];
  #refusals: Refusal[] = [];
  /** Usually empty. */
  #misses: readonly Miss[] = noMisses;
  #confirmations: Confirmation[] = [];
  #trims: Trim[] = [];
  #lost: Lost[] = [];
  /** Usually empty. */
  #blocked: readonly BlockedSubscription[] = noneBlocked;
  #behind: GroupId[] = [];
  #diverged: GroupId[] = [];
  #contest: Contest | undefined;
  #lsn: Lsn = 0;

  /** Records handed over since process start, including those of this tick. */
  get lsn(): Lsn {
    return this.#lsn;
  }

  get hasMessages(): boolean {
    return this.#send.length > 0 || this.#sendAfterPersist.length > 0;
  }

  get hasRecords(): boolean {
    return this.#records.length > 0;
  }

  /** Whether this tick sends the node a proposal, an entry or a vote. */
  ordersWith(node: NodeId): boolean {
    return ordersWith(this.#send, node) || ordersWith(this.#sendAfterPersist, node);
  }

  send(to: readonly NodeId[], message: Message): void {
    if (to.length > 0) this.#send.push({ to, message });
  }

  sendAfterPersist(to: readonly NodeId[], message: Message): void {
    if (to.length > 0) this.#sendAfterPersist.push({ to, message });
  }

  record(record: JournalRecord): Lsn {
    this.#records.push(record);
    return ++this.#lsn;
  }

  read(request: ReadRequest): void {
    this.#reads.push(request);
  }

  deliver(delivery: Delivery): void {
    this.#deliveries.push(delivery);
  }

  refuse(refusal: Refusal): void {
    this.#refusals.push(refusal);
  }

  miss(miss: Miss): void {
    this.#misses = [...this.#misses, miss];
  }

  confirm(confirmation: Confirmation): void {
    this.#confirmations.push(confirmation);
  }

  trim(trim: Trim): void {
    this.#trims.push(trim);
  }

  lose(lost: Lost): void {
    this.#lost.push(lost);
  }

  blocked(blocked: BlockedSubscription): void {
    this.#blocked = [...this.#blocked, blocked];
  }

  behind(group: GroupId): void {
    if (!this.#behind.includes(group)) this.#behind.push(group);
  }

  /** Withdraws `behind`, unless it reports a divergence. */
  resumed(group: GroupId): void {
    if (!this.#diverged.includes(group)) this.#behind = this.#behind.filter((one) => one !== group);
  }

  diverged(group: GroupId): void {
    this.#diverged.push(group);
  }

  contest(contest: Contest): void {
    this.#contest = contest;
  }

  take(wakeAt: Millis): Effects {
    const effects: Effects = {
      send: this.#send,
      records: this.#records,
      sendAfterPersist: this.#sendAfterPersist,
      reads: this.#reads,
      deliveries: this.#deliveries,
      refusals: this.#refusals,
      misses: this.#misses,
      confirmations: this.#confirmations,
      trims: this.#trims,
      lost: this.#lost,
      blocked: this.#blocked,
      behind: this.#behind,
      diverged: this.#diverged,
      contest: this.#contest,
      wakeAt,
    };
    this.#send = [];
    this.#records = [];
    this.#sendAfterPersist = [];
    this.#reads = [];
    this.#deliveries = [];
    this.#refusals = [];
    this.#misses = noMisses;
    this.#confirmations = [];
    this.#trims = [];
    this.#lost = [];
    this.#blocked = noneBlocked;
    this.#behind = [];
    this.#diverged = [];
    this.#contest = undefined;
    return effects;
  }
}

function ordersWith(envelopes: readonly Envelope[], node: NodeId): boolean {
  for (const { to, message: { kind } } of envelopes) {
    if ((kind === "accept" || kind === "vote" || kind === "propose") && to.includes(node)) return true;
  }
  return false;
}
