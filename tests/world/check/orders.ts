/**
 * Gives the operator's orders, and judges the responses. A refusal needs a valid reason. Any other order must be accepted,
 * at the latest after healing, and also while a minority stays broken.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { ClusterControl } from "../../../edge/cluster/control.ts";
import type { ClusterDocument, ClusterNode } from "../../../edge/cluster/document/document.ts";
import { hasDomains } from "../../../edge/cluster/document/domains.ts";
import { excused } from "../../search/excusing.ts";
import { demand, Violation } from "../../sim/oracle/violation.ts";
import type { Incarnation } from "../machine.ts";
import type { World } from "../world.ts";
import { because, factsOf } from "./facts.ts";
import { type Subject, validReason } from "./refusals.ts";

/** Returns what the change waits for. */
export type Give = (control: ClusterControl) => Promise<readonly string[]>;

export interface Command {
  readonly what: string;
  readonly give: Give;
  /** Only for an order that was drawn blindly. A valid refusal ends it, whereas others are repeated. */
  readonly subject?: Subject;
  readonly afterMs?: Millis;
}

type Response = { readonly kind: "accepted" } | {
  readonly kind: "refused" | "failed";
  readonly message: string;
  /** The broken node that the manual tells the operator to remove first. */
  readonly lost?: NodeId;
};

const retryMs: Millis = 100;
/** After healing, links may take 6 s to reconnect, and a call that began before may take its timeout. */
const acceptMsMax: Millis = 15_000;
/** The recovery from a lost quorum may come first. */
const recoverMsMax: Millis = 20_000;
/** These rest on which peers one node hears, and not on the configuration. */
const isUnheard = because("absent-acceptor", "last-copy");
const needsAcceptor = because("absent-acceptor");

export class Orders {
  /** Those that are neither accepted nor validly refused yet. */
  readonly open = new Set<Command>();
  readonly #world: World;
  #turns = 0;

  constructor(world: World) {
    this.#world = world;
  }

  /** Sends the order to one node after another. Returns whether it was accepted. */
  async give(command: Command): Promise<boolean> {
    this.open.add(command);
    try {
      if (command.afterMs !== undefined) await this.#world.loop.sleep(command.afterMs);
      return await this.#repeat(command);
    } finally {
      this.open.delete(command);
    }
  }

  /** Throws unless the manual gives the refusal's reason, and that holds in `document`. */
  judge(what: string, refusal: CarillonError, document: ClusterDocument, subject: Subject = {}): void {
    const reason = validReason(factsOf(refusal), document, subject);
    demand(
      reason !== undefined,
      "orders",
      () => `version ${document.version} gives no reason to refuse ${what}: ${refusal.message}`,
    );
    this.#world.coverage.add(`refusals: ${reason}`);
  }

  async #repeat(command: Command): Promise<boolean> {
    const world = this.#world;
    const { loop, plan } = world;
    const waitMs = acceptMsMax + (plan.loss === undefined ? 0 : recoverMsMax);
    for (let deadline = Infinity;; await loop.sleep(retryMs)) {
      const response = await this.#sendOnce(command);
      if (response.kind === "accepted") return true;
      if (response.kind === "refused" && command.subject !== undefined) return false;
      if (world.isHealed && response.lost !== undefined) await world.members.removeLost(response.lost);
      if (world.isHealed) deadline = Math.min(deadline, loop.queue.now + waitMs);
      if (loop.queue.now < deadline) continue;
      throw new Violation("orders", `no node accepts ${command.what} after healing: ${response.message}`);
    }
  }

  async #sendOnce(command: Command): Promise<Response> {
    const world = this.#world;
    const running = (): Incarnation[] =>
      world.reachable().flatMap((node) => world.machines.get(node)!.incarnation ?? []).filter(({ up }) => up);
    const incarnation = running()[this.#turns++ % running().length];
    if (incarnation === undefined) return { kind: "failed", message: "no node is up" };
    const asking = this.#ask(incarnation, command);
    while (running().includes(incarnation)) {
      const response = await Promise.race([asking, world.loop.sleep(retryMs).then(() => null)]);
      if (response !== null) return response;
    }
    return { kind: "failed", message: `n${incarnation.machine.id} has not responded` };
  }

  async #ask(incarnation: Incarnation, { what, give, subject }: Command): Promise<Response> {
    const [world, { member }] = [this.#world, incarnation];
    const given = { what, at: world.loop.queue.now, member: member! };
    // Changes are committed in batches, so the document that a refusal rests on may never be adopted.
    let document = world.topology as ClusterDocument;
    const control = member!.control.recording(undefined);
    control.change = (make, dryRun) =>
      member!.control.change((current, down) => make(document = current, down), dryRun);
    world.operator.unanswered.add(given);
    try {
      const pending = await give(control);
      world.say(() => `an operator has ordered: ${what}; pending: ${pending}`);
      return { kind: "accepted" };
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      const { code, message } = error;
      world.say(() => `an operator cannot order ${what}: ${message}`);
      if (isUnheard(factsOf(error)) && excused("unheard-acceptor")) {
        const node = document.nodes.find(({ name }) => name === factsOf(error).subject);
        const isLost = needsAcceptor(factsOf(error)) && node !== undefined &&
          world.faults.broken.has(node.id);
        const isFinal = isLost && (
          lacksHost(document, node) ||
          subject?.kind === "add-global" && !hasMet(incarnation, node.id)
        );
        return isFinal ? { kind: "refused", message, lost: node.id } : { kind: "failed", message };
      }
      if (code === "bad-request") this.judge(what, error, document, subject);
      else world.errors.judge({ who: `an operator (${what})`, calledAt: given.at }, error);
      return { kind: code === "bad-request" ? "refused" : "failed", message };
    } finally {
      world.operator.unanswered.delete(given);
    }
  }
}

function lacksHost({ nodes }: ClusterDocument, node: ClusterNode): boolean {
  return !hasDomains(node) && nodes.some((other) => other.region === node.region && hasDomains(other));
}

function hasMet({ node }: Incarnation, id: NodeId): boolean {
  return node?.wholeView().peers.some((peer) => peer.node === id && peer.incarnation !== 0) ?? true;
}
