/**
 * Transfers checkpoints and data files between nodes. A node that needs a checkpoint queries all nodes with the
 * same replica. The log is trimmed only as far as a majority has durable checkpoints, so the newest checkpoint in
 * any majority is recent enough, unless nodes were unreachable in the meantime. If the best offer is too old, the
 * node queries again. Files are fetched in concurrent, rate-limited pieces from every peer that has the same file.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import type { Offer } from "../../../core/message.ts";
import { comparePositions, formatPosition, type Position, start } from "../../../core/position.ts";
import { majority } from "../../../core/quorum.ts";
import { type Copy, salvage } from "../data/salvage.ts";
import { blockHeaderBytes, contentBytes, type Head } from "./blocks.ts";
import type { CheckpointMessage } from "./checkpointing.ts";
import {
  anyPosition,
  doneSuffix,
  FileProvider,
  type FileProviderOptions,
  formatSuffix,
  peekSuffix,
  pieceBytes,
  trimSuffix,
} from "./provider.ts";
import { type Files, PartialFile } from "../data/partial_file.ts";
import { type Found, Puller, type PullerOptions } from "./puller.ts";

/** Number of damaged peer files that are remembered. The set is cleared when it is full. */
const distrustedMax = 64;
export interface ExchangeOptions extends FileProviderOptions, PullerOptions {
  readonly self: NodeId;
  readonly files: Files;
}

/** The result of an attempt to fetch a data file. */
export interface Fetched {
  /** Some or all of the file was recovered. */
  readonly isBetter: boolean;
  /** If no intact copy was found: the peers that may have what is still missing, but have not sent it. */
  readonly silent: ReadonlySet<NodeId>;
  /** Some peer has the file, even if damaged. */
  readonly isShared: boolean;
}

export class Exchange {
  readonly #options: ExchangeOptions;
  readonly #provider: FileProvider;
  readonly #puller: Puller;
  /** Data files that are being fetched. */
  readonly #fetching = new Map<string, Promise<Fetched>>();
  readonly #distrusted = new Set<string>();
  /** Checkpoints that were damaged when assembled from several nodes. */
  readonly #mixed = new Set<string>();
  #closed = false;

  constructor(options: ExchangeOptions) {
    this.#options = options;
    this.#provider = new FileProvider(options);
    this.#puller = new Puller(options);
  }

  /** Bytes sent to peers. */
  get served(): number {
    return this.#provider.served;
  }

  onMessage(from: NodeId, message: CheckpointMessage): void {
    if (this.#closed) return;
    switch (message.kind) {
      case "seek":
        return this.#provider.onSeek(from, message);
      case "pull":
        void this.#provider.onPull(from, message);
        return;
      case "offer":
      case "piece":
        this.#puller.onReply(from, message);
    }
  }

  /** Resolves when all writes to partial files have ended. */
  async close(): Promise<void> {
    this.#closed = true;
    this.#provider.close();
    await this.#puller.close();
  }

  /**
   * Finds the newest checkpoint after `above` that the members offer. Returns null if there is none and fewer than
   * a majority, including this node, responded.
   */
  async find(
    replica: string,
    members: readonly NodeId[],
    above: Position,
  ): Promise<{ readonly best: Found | null } | null> {
    const isNewer = ({ bytes, position }: Offer): boolean =>
      bytes > 0 && comparePositions(position, above) > 0;
    const responses = await this.#offers(
      members,
      (node) => this.#puller.seek(node, replica + formatSuffix),
      isNewer,
    );
    const offers = responses.filter(isNewer);
    const trusted = offers.filter(({ node, position }) =>
      !this.#distrusted.has(fileOf(node, replica, position))
    );
    const newest = await this.#furthestOf(trusted) ?? await this.#furthestOf(offers);
    const best = newest !== null && this.#mixed.has(`${replica} ${formatPosition(newest.position)}`)
      ? { ...newest, sources: newest.sources.slice(0, 1) }
      : newest;
    const enough = responses.length + 1 >= majority(members.length);
    return best !== null || enough ? { best } : null;
  }

  /** Asks the members for the checkpoints that let this node trim its log. */
  askForNewer(replica: string, members: readonly NodeId[]): void {
    void this.#offers(members, (node) => this.#puller.seek(node, replica + trimSuffix));
  }

  /** Records that the fetched file was damaged. It is fetched from these nodes again only if no other is offered. */
  distrust(replica: string, { position, sources }: Found): void {
    // Equal states may have different data files, and therefore different checkpoints, each of which may be intact.
    if (sources.length > 1) {
      if (this.#mixed.size >= distrustedMax) this.#mixed.clear();
      this.#mixed.add(`${replica} ${formatPosition(position)}`);
      return;
    }
    if (this.#distrusted.size >= distrustedMax) this.#distrusted.clear();
    for (const node of sources) this.#distrusted.add(fileOf(node, replica, position));
  }

  isDistrusted(replica: string, { position, sources }: Found): boolean {
    return sources.every((node) => this.#distrusted.has(fileOf(node, replica, position)));
  }

  /**
   * Fetches the whole file without verifying it. Returns null on a transient failure. The bytes received are kept
   * for the next attempt, even across a restart.
   */
  async download(replica: string, found: Found): Promise<PartialFile | null> {
    const part = await this.#options.store.receive(replica, found.position, found.bytes);
    try {
      return await this.#puller.fill(part, found) ? await part.finish() : null;
    } catch (error) {
      // After a failed sync, its bytes may be readable without being durable.
      await this.#options.store.discard(part);
      throw error;
    }
  }

  /**
   * Fetches a data file from the members that have it. Returns false if nothing was recovered. A newer checkpoint
   * may help then, because nodes delete files that their checkpoints no longer reference.
   */
  async obtain(id: string, members: readonly NodeId[]): Promise<boolean> {
    return (await this.recover(id, members)).isBetter;
  }

  /** Like `obtain`, with the facts that tell whether another attempt may recover more. */
  recover(id: string, members: readonly NodeId[]): Promise<Fetched> {
    let fetching = this.#fetching.get(id);
    if (fetching === undefined) {
      fetching = this.#obtain(id, members).finally(() => this.#fetching.delete(id));
      this.#fetching.set(id, fetching);
    }
    return fetching;
  }

  async #obtain(id: string, members: readonly NodeId[]): Promise<Fetched> {
    const name = `data-${id}`;
    const offers = (await this.#offers(members, (node) => this.#puller.seek(node, name))).filter((
      { bytes },
    ) => bytes > 0);
    const facts = { silent: new Set<NodeId>(), isShared: offers.length > 0 };
    // If the file assembled from all peers is damaged, one of them may still have an intact copy. Differing sizes
    // mean that some copy is damaged.
    const together = [...new Set(offers.map(({ bytes }) => bytes))].map((bytes) => ({
      bytes,
      from: offers.filter((offer) => offer.bytes === bytes).map(({ node }) => node),
    }));
    const alone = together.flatMap(({ bytes, from }) =>
      from.length > 1 ? from.map((node) => ({ bytes, from: [node] })) : []
    );
    for (const { bytes, from } of [...together, ...alone]) {
      const part = await PartialFile.create(this.#options.files, `${name}.part`);
      try {
        if (!await this.#puller.fill(part, { name, position: anyPosition, bytes, sources: from })) {
          if (this.#closed) return { ...facts, isBetter: false };
          // One of the peers may have deleted the file since its offer.
          await part.discard();
          continue;
        }
        await part.finish();
        await this.#options.data.adopt(part.name, id, bytes);
        return { ...facts, isBetter: true };
      } catch (error) {
        await part.discard();
        if (!(error instanceof CarillonError) || error.code !== "corrupt") throw error;
      }
    }
    return { ...facts, isBetter: await this.#salvage(id, members, facts.silent) };
  }

  /** No node has an intact copy, so this takes each item from a node on which it is intact. */
  async #salvage(id: string, members: readonly NodeId[], silent: Set<NodeId>): Promise<boolean> {
    const { self, data, files } = this.#options;
    if (this.#closed || members.every((node) => node === self)) return false;
    const bytes = data.sizeOf(id);
    const read = (offset: number, length: number) => data.bytesOf(id, offset, length).catch(() => null);
    const own = bytes === 0 ? null : { bytes, read };
    const others = await this.#copies(`data-${id}`, members, silent);
    if (own === null && others.length === 0) return false;
    const items = (sum: number, size: number) => this.#copies(`item:${sum}:${size}`, members, silent);
    const part = await PartialFile.create(files, `data-${id}.part`);
    try {
      const lost = await salvage(data.tools, id, { own, others, items }, part);
      if (lost === null || this.#closed) return await part.discard().then(() => false);
      await part.finish();
      await (lost === 0 ? data.adopt(part.name, id, part.bytes) : data.replace(part.name, id, part.bytes));
      return true;
    } catch (error) {
      await part.discard();
      throw error;
    }
  }

  /** Returns each reachable member's copy. Waits for all of them, because any may have the only intact part. */
  async #copies(name: string, members: readonly NodeId[], silent: Set<NodeId>): Promise<Copy[]> {
    const { self, node } = this.#options;
    const copies = members.filter((peer) => peer !== self).map(async (peer) => {
      const noted = <T>(response: T | null): T | null => {
        if (response === null) silent.add(peer);
        return response;
      };
      const bytes = noted(node.isReachable(peer) ? await this.#puller.seek(peer, name) : null)?.bytes ?? 0;
      const found = { name, position: anyPosition, bytes, sources: [peer] };
      return {
        bytes,
        read: (offset: number, length: number) => this.#puller.piece(found, offset, length).then(noted),
      };
    });
    return (await Promise.all(copies)).filter(({ bytes }) => bytes > 0);
  }

  /** Fetches only the head of the newest checkpoint that these nodes have. Returns null on failure. */
  async head(replica: string, members: readonly NodeId[]): Promise<Head | null> {
    const best = (await this.find(replica, members, start))?.best ?? null;
    return best === null ? null : await this.headOf(best);
  }

  /** Like `head`, but the peer pins neither the checkpoint's files nor the log after it. */
  async peek(replica: string, members: readonly NodeId[]): Promise<Head & Pick<Found, "bytes"> | null> {
    const offers = await this.#offers(
      members,
      (node) => this.#puller.seek(node, replica + formatSuffix + peekSuffix),
    );
    const best = newestOf(offers.filter(({ bytes }) => bytes > 0));
    const head = best && await this.headOf({ ...best, sources: best.sources.slice(0, 1) });
    return head && { ...head, bytes: best!.bytes };
  }

  /** Returns the sizes of those data files that a member offers. */
  async sizesOf(ids: readonly string[], members: readonly NodeId[]): Promise<Map<string, number>> {
    const sizes = new Map<string, number>();
    await Promise.all(ids.map(async (id) => {
      const offers = await this.#offers(members, (node) => this.#puller.seek(node, `data-${id}`));
      for (const { bytes } of offers) if (bytes > 0) sizes.set(id, bytes);
    }));
    return sizes;
  }

  /** Tells the members to release the data files that they pinned for this node. */
  done(replica: string, members: readonly NodeId[]): void {
    void this.#offers(members, (node) => this.#puller.seek(node, replica + formatSuffix + doneSuffix));
  }

  /**
   * Returns the newest of these checkpoints. Entries without commands have no position of their own, so one of two
   * checkpoints at the same position may lack trailing entries that have been trimmed. Only the heads show which.
   */
  async #furthestOf(offers: readonly (Offer & { readonly node: NodeId })[]): Promise<Found | null> {
    const newest = newestOf(offers);
    const level = offers.filter(({ replica, position }) =>
      replica === newest?.name && comparePositions(position, newest.position) === 0
    );
    if (level.length < 2) return newest;
    const reaches = await Promise.all(level.map(async ({ node, bytes }) => {
      const head = await this.headOf({ ...newest!, bytes, sources: [node] }).catch(() => null);
      return head === null
        ? -1
        : head.groups.reduce((sum, { snapshotMetadata }) => sum + snapshotMetadata.instance, 0);
    }));
    const furthest = Math.max(...reaches);
    return newestOf(level.filter((_, index) => reaches[index] === furthest));
  }

  /** Fetches only the head of this checkpoint. Returns null on failure. */
  async headOf(found: Found): Promise<Head | null> {
    const header = await this.#puller.piece(found, 0, blockHeaderBytes);
    if (header === null) return null;
    const block = new Uint8Array(blockHeaderBytes + contentBytes(header));
    block.set(header);
    for (let at = blockHeaderBytes; at < block.byteLength;) {
      const bytes = await this.#puller.piece(found, at, Math.min(pieceBytes, block.byteLength - at));
      if (bytes === null) return null;
      block.set(bytes, at);
      at += bytes.byteLength;
    }
    return this.#options.store.headOf(block);
  }

  /**
   * Collects the peers' offers. Once a majority has responded and one offer is useful, this waits only briefly for
   * the rest, because nodes keep writing newer checkpoints and deleting those they offered. Until then it waits for
   * all, because after a partition only the most distant nodes may have a newer one.
   */
  async #offers(
    members: readonly NodeId[],
    seek: (node: NodeId) => Promise<Offer | null>,
    isUseful: (offer: Offer) => boolean = ({ bytes }) => bytes > 0,
  ): Promise<(Offer & { readonly node: NodeId })[]> {
    const { self, clock, limits } = this.#options;
    const peers = members.filter((node) => node !== self);
    const found: (Offer & { readonly node: NodeId })[] = [];
    await new Promise<void>((resolve) => {
      let waiting = peers.length;
      if (waiting === 0) resolve();
      for (const node of peers) {
        void seek(node).then((offer) => {
          if (offer !== null) found.push({ ...offer, node });
          if (--waiting === 0) resolve();
          else if (found.length + 1 >= majority(members.length) && found.some(isUseful)) {
            clock.wakeAt(clock.now().mono + limits.answerMs / 40, resolve);
          }
        });
      }
    });
    return [...found];
  }
}

function newestOf(offers: readonly (Offer & { readonly node: NodeId })[]): Found | null {
  let best: Found | null = null;
  for (const { node, replica, position, bytes } of offers) {
    const order = best === null ? 1 : comparePositions(position, best.position);
    if (order > 0) best = { name: replica, position, bytes, sources: [node] };
    // The same position implies the same state, and the same size almost always the same file. The checksums catch
    // exceptions.
    else if (order === 0 && bytes === best!.bytes && replica === best!.name) {
      best = { ...best!, sources: [...best!.sources, node] };
    }
  }
  return best;
}

function fileOf(node: NodeId, replica: string, position: Position): string {
  return `${node} ${replica} ${formatPosition(position)}`;
}
