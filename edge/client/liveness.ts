/** Asks a node's `/livez` whether it responds at all, and for which cluster, when a request depends on that. */
import { errorFrom } from "../../core/reasons.ts";
import { NoResponse, notSent, reasonOf } from "../requests/failure.ts";
import type { Answer, Send } from "../requests/send.ts";
import type { Timers } from "../util/timer.ts";
import type { Closing } from "./closing.ts";
import { Deadline, Share } from "./deadline.ts";
import type { Node, Nodes } from "./nodes.ts";

const pingMs = 2_000;

export class Liveness {
  readonly #clock: Timers;
  readonly #nodes: Nodes;
  readonly #send: Send;
  readonly #closing: Closing;

  constructor(nodes: Nodes, send: Send, closing: Closing) {
    this.#clock = nodes.platform.clock;
    this.#nodes = nodes;
    this.#send = send;
    this.#closing = closing;
  }

  /**
   * Shortly before a request times out, finds out whether its node hangs or waits for another; see `Nodes.timedOut`.
   * Returns a function that cancels this.
   */
  pingBefore(node: Node, timeoutMs: number, waitMs: number = 0): () => void {
    if (this.#nodes.all.length === 1) return () => {};
    const leadMs = (timeoutMs - waitMs) / 4;
    return this.#clock.after(timeoutMs - leadMs, async () => {
      if (this.#clock.mono() - Math.max(node.heardAt, node.pingedAt) < leadMs / 2) return;
      node.pingedAt = this.#clock.mono();
      const deadline = new Deadline(this.#clock, undefined, this.#closing, Math.min(leadMs, pingMs));
      try {
        const answer = await this.#send(`${node.url}/livez`, {
          method: "GET",
          headers: {},
          signal: deadline.signal,
        });
        await answer.bytes();
        if (answer.status === 200 && answer.header("carillon-position") !== null) {
          node.heardAt = this.#clock.mono();
        }
      } catch {
        // The request reports its own failure.
      } finally {
        deadline.clear();
      }
    });
  }

  /**
   * Checks a node before it gets a call. `isFinal`: that is a write without an idempotency key. Such a write cannot
   * fail over, so a hanging node would leave its outcome unknown.
   */
  async probe(node: Node, deadline: Deadline, isFinal: boolean): Promise<void> {
    const { url } = node;
    const share = new Share(deadline, this.#nodes.shares);
    try {
      const answer = await this.#verify(node, share.signal);
      // A container's address disappears when its node stops. A write sent there would time out with outcome
      // `unknown`.
      if (isFinal && answer.header("carillon-draining") !== null) {
        throw errorFrom("draining", {
          action: `write at ${url}`,
          text: "the node is stopping",
          remark: "; nothing was written, so send it to another node",
        }, { retryable: true });
      }
    } catch (error) {
      throw share.over ? new NoResponse(url, share.ms, "none") : error;
    } finally {
      share.disarm();
    }
  }

  /** For a batch: `send`, after a probe if the node needs one. */
  verifying(node: Node, send: Send): Send {
    if (this.mayUse(node)) return send;
    return (url, outgoing) =>
      this.#verify(node, outgoing.signal).then(
        () => send(url, outgoing),
        (error) => Promise.reject(notSent(reasonOf(error))),
      );
  }

  /** Whether a call needs no probe. The first calls do not wait for the one that tells which cluster they use. */
  mayUse(node: Node): boolean {
    if (!this.#nodes.isVerified(node)) return false;
    if (node.cluster !== undefined || this.#nodes.all.length === 1) return true;
    node.cluster = null;
    const deadline = new Deadline(this.#clock, undefined, this.#closing, pingMs);
    // The call reports its own failure.
    void this.#verify(node, deadline.signal).catch(() => {}).finally(() => deadline.clear());
    return true;
  }

  async #verify(node: Node, signal: AbortSignal): Promise<Answer> {
    let answer: Answer | undefined;
    try {
      answer = await this.#send(`${node.url}/livez`, { method: "GET", headers: {}, signal });
      await answer.discard();
    } finally {
      this.#nodes.found(node, answer?.header("carillon-identity"), true);
    }
    if (!this.#nodes.isForeign(node)) return answer;
    throw notSent(
      "it belongs to another cluster, and was sent no call; remove this URL, or open a new client if your cluster was restored",
    );
  }
}
