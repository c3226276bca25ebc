/** The join tokens of the nodes that are listed by one, and the node keys learned through them. */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import type { Topology } from "../../../core/topology.ts";
import { joinOf, type NodeKeys } from "../../config/keys.ts";
import { type KeyPair, keyText, parseKey } from "../../network/link/keys/key.ts";
import type { JoinEvent, JoinListing, Joins, LearnResult } from "../../network/link/keys/joins.ts";
import { keepLearned, type LearnedKey, readLearned } from "../../network/link/join/learned.ts";
import type { Disk } from "../../runtime.ts";

/** The current contents of the key lists and key files. */
export interface JoinFacts {
  readonly listed: NodeKeys;
  readonly held: readonly KeyPair[];
  /** The join token that lists this node; null if it is listed by keys. */
  readonly token: KeyPair | null;
}

export class OwnJoins implements Joins {
  readonly #topology: Topology;
  readonly #disk: Disk | null;
  #facts: JoinFacts;
  /** Keys of tokens that are no longer listed are ignored, and dropped when the file is next written. */
  #learned: readonly LearnedKey[];
  /** Serializes the learning of keys. */
  #busy: Promise<unknown> = Promise.resolve();
  #isClosed = false;
  /** Called when a key has been learned, so that its node is admitted. */
  onLearned: () => void = () => {};
  onEvent: (event: JoinEvent) => void = () => {};

  private constructor(
    topology: Topology,
    disk: Disk | null,
    { facts, learned }: { facts: JoinFacts; learned: readonly LearnedKey[] },
  ) {
    this.#topology = topology;
    this.#disk = disk;
    this.#facts = facts;
    this.#learned = learned;
  }

  /** `disk` is null for an in-memory node. Throws CarillonError `config` if the file is damaged. */
  static async open(topology: Topology, disk: Disk | null, facts: JoinFacts): Promise<OwnJoins> {
    return new OwnJoins(topology, disk, { facts, learned: await readLearned(disk) });
  }

  get token(): KeyPair | null {
    return this.#facts.token;
  }

  listingOf(node: NodeId): JoinListing | null {
    const name = this.#nameOf(node);
    return name === null ? null : joinOf(this.#facts.listed, name);
  }

  learnedOf(node: NodeId): Uint8Array | null {
    const listing = this.listingOf(node);
    const learned = listing === null ? undefined : this.#learned.find(({ join }) => join === listing.text);
    return learned === undefined || this.#isListed(learned.key) ? null : parseKey(learned.key);
  }

  /** Applies new lists and keys. */
  replace(facts: JoinFacts): void {
    this.#facts = facts;
  }

  learn(node: NodeId, listing: JoinListing, key: Uint8Array): Promise<LearnResult> {
    const result = this.#busy.then(() => this.#learn(node, listing, key));
    this.#busy = result.catch(() => {});
    return result;
  }

  tell(event: JoinEvent): void {
    this.onEvent(event);
  }

  /** Waits for a key that is being stored, and stores no more, because the directory is about to be unlocked. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#busy;
  }

  async #learn(node: NodeId, listing: JoinListing, key: Uint8Array): Promise<LearnResult> {
    if (this.listingOf(node)?.text !== listing.text) return "unlisted";
    const known = this.learnedOf(node);
    if (known !== null) return keyText(known) === keyText(key) ? "known" : "another";
    if (this.#isTaken(keyText(key))) return "taken";
    if (this.#isClosed) throw new CarillonError("closed", "this node is closing; the peer will try again");
    const current = this.#learned.filter(({ node: name, join }) =>
      this.#facts.listed.get(name)?.[0] === join
    );
    const learned = [...current, { node: this.#nameOf(node)!, join: listing.text, key: keyText(key) }];
    await keepLearned(this.#disk, learned);
    this.#learned = learned;
    this.onLearned();
    return "learned";
  }

  #isTaken(key: string): boolean {
    const others = this.#topology.nodes.flatMap((
      { id },
    ) => [this.listingOf(id)?.publicKey ?? null, this.learnedOf(id)]);
    const own = this.#facts.held.map(({ publicKey }) => publicKey);
    return this.#isListed(key) ||
      [...others, ...own].some((other) => other !== null && keyText(other) === key);
  }

  #isListed(key: string): boolean {
    return [...this.#facts.listed.values()].some((keys) => keys.includes(key));
  }

  #nameOf(node: NodeId): string | null {
    return this.#topology.nodes.find(({ id }) => id === node)?.name ?? null;
  }
}
