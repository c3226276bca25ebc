/** The nodes of a client: which one gets the next call, and in which order the others are tried. */

/** A node that has failed is tried last for this long, unless it responds. */
const avoidMs = 10_000;
/** How long a node gets no batches after it has refused one. It may be upgraded meanwhile. */
const unbatchedMs = 60_000;

export interface Node {
  readonly url: string;
  /** 0 for the nearest nodes, and while nothing has been measured. Nodes with the same rank are equally good. */
  rank: number;
  avoidedUntil: number;
  unbatchedUntil: number;
}

export class Nodes {
  readonly all: readonly Node[];
  /** The node that gets the next call. */
  current: Node;
  /** Whether any node has ever responded. */
  hasResponded = false;
  /** The current node has responded, and has not failed since. */
  #isResponsive = false;

  constructor(urls: readonly string[]) {
    this.all = urls.map((url) => ({ url, rank: 0, avoidedUntil: 0, unbatchedUntil: 0 }));
    this.current = this.all[0]!;
  }

  /** All nodes, starting with `first`. Among equally good ones, the list is followed from there. */
  from(first: Node): readonly Node[] {
    const { all } = this;
    if (all.length === 1) return all;
    const at = all.indexOf(first);
    const now = performance.now();
    const others = [...all.slice(at + 1), ...all.slice(0, at)].sort((a, b) =>
      Number(a.avoidedUntil > now) - Number(b.avoidedUntil > now) || a.rank - b.rank
    );
    return [first, ...others];
  }

  /** Whether a write that cannot fail over may be sent there without a probe. */
  isTrusted(node: Node): boolean {
    return this.all.length === 1 || this.#isResponsive && node === this.current;
  }

  responded(node: Node): void {
    this.hasResponded = true;
    node.avoidedUntil = 0;
    const { avoidedUntil } = this.current;
    if (node === this.current || avoidedUntil > 0 && avoidedUntil > performance.now()) this.use(node);
  }

  /** Sends the next calls to a node that has just responded. */
  use(node: Node): void {
    this.current = node;
    this.#isResponsive = true;
  }

  /** Starts the next call at another node, because this one has failed. */
  leave(node: Node): void {
    node.avoidedUntil = performance.now() + avoidMs;
    if (node !== this.current) return;
    this.#isResponsive = false;
    this.current = this.from(node)[1] ?? node;
  }

  refusesBatches(node: Node): void {
    node.unbatchedUntil = performance.now() + unbatchedMs;
  }
}
