/**
 * Moves a client away from a node that responds, but is cut off from the others. A call fails there and tries the next
 * node. A stream only stays silent, so it asks for the node's readiness.
 */
import type { Send } from "../requests/send.ts";
import type { Closing } from "./closing.ts";
import { Deadline } from "./deadline.ts";
import type { Node, Nodes } from "./nodes.ts";

const probeMs = 1_000;

export class UnreadyNodes {
  readonly #nodes: Nodes;
  readonly #send: Send;
  readonly #closing: Closing;
  /** The last check of each node, which all its streams share. */
  readonly #checks = new Map<Node, { readonly at: number; readonly successor: Promise<Node | null> }>();

  constructor(nodes: Nodes, send: Send, closing: Closing) {
    this.#nodes = nodes;
    this.#send = send;
    this.#closing = closing;
  }

  /** Leaves the node if it is not ready while another is, and then returns true. A check may be `ageMsMax` old. */
  async leave(node: Node, ageMsMax: number): Promise<boolean> {
    const nodes = this.#nodes;
    if (nodes.all.length === 1) return false;
    const now = nodes.platform.clock.mono();
    let check = this.#checks.get(node);
    if (check === undefined || now - check.at >= ageMsMax) {
      this.#checks.set(node, check = { at: now, successor: this.#successorOf(node) });
    }
    const successor = await check.successor;
    if (successor === null) return false;
    const wasCurrent = nodes.current === node;
    nodes.leave(node);
    if (wasCurrent) nodes.use(successor);
    return true;
  }

  async #successorOf(node: Node): Promise<Node | null> {
    if (await this.#isReady(node) !== false) return null;
    for (const other of this.#nodes.from(node).slice(1)) if (await this.#isReady(other)) return other;
    return null;
  }

  /** Null if no node has responded. The stream itself notices a broken connection. */
  async #isReady(node: Node): Promise<boolean | null> {
    const deadline = new Deadline(this.#nodes.platform.clock, undefined, this.#closing, probeMs);
    try {
      const answer = await this.#send(`${node.url}/readyz`, {
        method: "GET",
        headers: {},
        signal: deadline.signal,
      });
      await answer.bytes();
      this.#nodes.found(node, answer.header("carillon-identity"));
      if (this.#nodes.isForeign(node)) return false;
      return answer.header("carillon-position") === null ? null : answer.status === 200;
    } catch {
      return null;
    } finally {
      deadline.clear();
    }
  }
}
