/**
 * Keeps two rollouts apart: each would see a quorum that the other is about to use up. A rollout marks every node that
 * responds, so the marks outlast the restart of one. They are not in the store, which may be full or without a quorum.
 *
 * A drain cannot serve as the lock either, since it stores the configuration, which then overrides the files.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { DeployNode } from "../deploy/platform.ts";
import type { Driver } from "./driver.ts";
import { outputOf, quote } from "./workspace.ts";

/** A mark that is not renewed expires, by the clock of the node's machine. */
const expiryMinutes = 15;

export interface Owner {
  /** Names this rollout to other operators. */
  readonly name: string;
  /** Whether the rollout of this name is known to have ended. */
  hasEnded(name: string): boolean;
}

export class Lock {
  readonly #driver: Driver;
  readonly #owner: Owner;
  /** A symbolic link, which is created atomically together with its text. */
  readonly #path: string;
  readonly #marked = new Map<string, DeployNode>();

  constructor(driver: Driver, owner: Owner, label: string) {
    this.#driver = driver;
    this.#owner = owner;
    this.#path = `"\${TMPDIR:-/tmp}/${label}.rollout"`;
  }

  /**
   * Takes or renews the lock, and returns the nodes that have the mark: one may just have stopped. Throws `check-failed`
   * if another rollout has the lock, and the first failure if no node could be marked.
   */
  async hold(nodes: readonly DeployNode[]): Promise<readonly DeployNode[]> {
    const [first, ...rest] = nodes.toSorted((one, other) => one.name < other.name ? -1 : 1);
    if (first === undefined) return [];
    const failures = new Map<DeployNode, unknown>();
    const mark = (node: DeployNode): Promise<void> =>
      this.#mark(node).catch((error: CarillonError) => {
        if (error.code === "check-failed") throw error;
        failures.set(node, error);
      });
    // Of two rollouts that begin together, one wins here.
    await mark(first);
    await allOf(rest.map(mark));
    if (failures.size === nodes.length) throw failures.get(first);
    return nodes.filter((node) => !failures.has(node));
  }

  async release(): Promise<void> {
    const script = this.#removal(this.#owner.name);
    await Promise.all([...this.#marked.values()].map((node) => this.#driver.exec(node, script)));
    this.#marked.clear();
  }

  async #mark(node: DeployNode): Promise<void> {
    const [path, own] = [this.#path, this.#owner.name];
    const claim = async (before: string): Promise<string> => {
      const script = `${before}; ln -s ${quote(own)} ${path} 2>/dev/null
[ "$(readlink ${path})" != ${quote(own)} ] || touch -h ${path}; readlink ${path}`;
      const said = outputOf(`lock ${node.name} for the rollout`, await this.#driver.exec(node, script));
      return said.trim().split("\n").at(-1)!;
    };
    this.#marked.set(node.name, node);
    let holder = await claim(`find ${path} -mmin +${expiryMinutes} -delete 2>/dev/null`);
    if (holder !== own && this.#owner.hasEnded(holder)) holder = await claim(this.#removal(holder));
    if (holder === own) return;
    throw new CarillonError(
      "check-failed",
      `Cannot continue: another rollout (${holder}) has locked ${node.name}. ` +
        `If it has ended, wait ${expiryMinutes} minutes or add --take-over ${quote(holder)}`,
    );
  }

  #removal(holder: string): string {
    return `[ "$(readlink ${this.#path})" != ${quote(holder)} ] || rm -f ${this.#path}`;
  }
}

/** Like `Promise.all`, but nothing is still running when it throws. */
export async function allOf<T>(promises: readonly Promise<T>[]): Promise<T[]> {
  await Promise.allSettled(promises);
  return await Promise.all(promises);
}
