/**
 * The superblock records the directory's owner, where recovery starts, and whether records may be missing. The file
 * holds four identical copies, one per sector. An update writes two, syncs, writes the other two and syncs again.
 * The newest state on which two copies agree wins. A damaged copy is therefore repaired, a stale copy is outvoted,
 * and a power failure leaves either the old or the new state.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { baseLevel } from "../../../services/call/levels/command_levels.ts";
import type { Disk, DiskFile } from "../../runtime.ts";
import { shellWord } from "../../util/escape.ts";
import { type Crc32, sectorBytes } from "./frame.ts";
import {
  clusterBytesMax,
  decodeCopy,
  encodeCopy,
  format,
  formatOf,
  NewerFormat,
  newestFormat,
  type SuperblockState,
} from "./superblock_codec.ts";

export const superblockFile = "superblock";
const copies = [0, 1, 2, 3] as const;

export interface Wanted {
  readonly cluster: string;
  readonly node: NodeId;
  /** Other nodes hold the same records, so an empty directory may have been wiped. */
  readonly replicated: boolean;
}

export interface Tools {
  readonly disk: Disk;
  readonly crc32: Crc32;
  /** 32 random bits. */
  readonly entropy: () => number;
}

export class Superblock {
  state: SuperblockState;
  /** The directory is new: it had no superblock. */
  readonly fresh: boolean;
  /** Opens the file for an update. A running journal sets one that waits for space. */
  files: Pick<Disk, "open">;
  readonly #crc32: Crc32;
  /** The copies that were unreadable when the superblock was read. */
  readonly damagedCopies: readonly number[];
  /** The format found on disk. Updates write the current format. */
  readonly format: number;
  /** The copies that are not known to be durable, in the order in which they can be rewritten. */
  #unsure: readonly number[];
  #last: Promise<void> = Promise.resolve();

  constructor(
    tools: Pick<Tools, "disk" | "crc32">,
    state: SuperblockState,
    unsure: readonly number[],
    fresh: boolean,
    damagedCopies: readonly number[] = [],
    found = format,
  ) {
    this.files = tools.disk;
    this.#crc32 = tools.crc32;
    this.damagedCopies = damagedCopies;
    this.format = found;
    this.state = state;
    this.#unsure = unsure;
    this.fresh = fresh;
  }

  /** Updates become durable in call order. After a failure, no further update is attempted. */
  update(change: (state: SuperblockState) => Partial<SuperblockState>): Promise<void> {
    return this.#last = this.#last.then(async () => {
      await this.repair();
      await this.#write({ ...this.state, ...change(this.state), version: this.state.version + 1 }, [[0, 1], [
        2,
        3,
      ]]);
    });
  }

  /** Makes all copies durable, one at a time and with the same version, so that two of the other three always agree. */
  async repair(): Promise<void> {
    if (this.#unsure.length > 0) await this.#write(this.state, this.#unsure.map((copy) => [copy]));
    this.#unsure = [];
  }

  async flush(): Promise<void> {
    await this.#last.catch(() => {});
  }

  /** Syncs after each step. */
  async #write(state: SuperblockState, steps: readonly (readonly number[])[]): Promise<void> {
    const crc32 = this.#crc32;
    const file = await this.files.open(superblockFile);
    try {
      for (const step of steps) {
        await Promise.all(
          step.map((copy) => writeAll(file, copy * sectorBytes, encodeCopy(state, copy, crc32))),
        );
        await syncAll(file);
      }
      this.state = state;
    } finally {
      await file.close();
    }
  }
}

/**
 * Reads or creates the superblock. Throws CarillonError `config` if the directory belongs to another node or
 * cluster or is a copy, and `corrupt` if the superblock is unreadable.
 */
export async function openSuperblock(
  tools: Tools,
  wanted: Wanted,
  names: readonly string[],
): Promise<Superblock> {
  const superblock = await find(tools, names) ?? await create(tools, wanted, names);
  const { state } = superblock;
  for (const key of ["cluster", "node"] as const) {
    if (state[key] === wanted[key]) continue;
    const reason = `it belongs to ${key} ${JSON.stringify(state[key])}, not ${JSON.stringify(wanted[key])}`;
    throw errorFrom("config", {
      kind: "unusable-directory",
      subject: tools.disk.root,
      action: `use "${tools.disk.root}"`,
      text: reason,
    });
  }
  const place = await tools.disk.place(superblockFile);
  if (state.place === "") await superblock.update(() => ({ place }));
  else if (state.place !== place) throw copied(tools.disk);
  else await superblock.repair();
  return superblock;
}

/**
 * Allows a node to start on a copied or restored directory. The copy may lack records that the node acknowledged,
 * so the node rejoins. That is unnecessary if the directory was `moved`: copied after the original had stopped for
 * good.
 */
export async function adoptDirectory(
  tools: Tools,
  names: readonly string[],
  moved = false,
): Promise<SuperblockState> {
  const superblock = await find(tools, names);
  if (superblock === null) {
    throw new CarillonError("not-found", `Cannot find a journal in "${tools.disk.root}"`);
  }
  const place = await tools.disk.place(superblockFile);
  await superblock.update((state) => ({
    place,
    directory: tools.entropy(),
    ...(moved ? {} : { incarnation: state.incarnation + 1, rejoining: true }),
  }));
  return superblock.state;
}

/**
 * Reads the superblock without checking its owner. Returns null if the directory holds no journal. Throws
 * CarillonError `corrupt` or `config`.
 */
export async function find(tools: Tools, names: readonly string[]): Promise<Superblock | null> {
  if (names.includes(superblockFile)) {
    const found = await read(tools);
    await sync(tools.disk);
    return found;
  }
  const left = names.find((name) => /^(journal|damaged|checkpoint)-/.test(name));
  if (left === undefined) return null;
  throw new CarillonError(
    "corrupt",
    `Cannot use "${tools.disk.root}": it has "${left}" and no "${superblockFile}" file`,
  );
}

export async function read({ disk, crc32 }: Pick<Tools, "disk" | "crc32">): Promise<Superblock> {
  const states = new Map<number, { readonly state: SuperblockState; readonly good: Set<number> }[]>();
  const bytes = await disk.read(superblockFile, 0, copies.length * sectorBytes);
  const damagedCopies: number[] = [];
  let newer: number | null = null;
  for (const copy of copies) {
    try {
      const state = decodeCopy(bytes.subarray(copy * sectorBytes, (copy + 1) * sectorBytes), copy, crc32);
      if (state === null) {
        damagedCopies.push(copy);
        continue;
      }
      const same = states.get(state.version) ?? [];
      states.set(state.version, same);
      const agreeing = same.find((other) => JSON.stringify(other.state) === JSON.stringify(state));
      if (agreeing === undefined) same.push({ state, good: new Set([copy]) });
      else agreeing.good.add(copy);
    } catch (error) {
      if (!(error instanceof NewerFormat)) throw error;
      newer = error.format;
    }
  }
  const versions = [...states.keys()].sort((a, b) => b - a);
  for (const version of versions) {
    const agreed = states.get(version)!.find(({ good }) => good.size >= 2);
    if (agreed !== undefined) {
      const [copy] = agreed.good;
      const found = formatOf(bytes.subarray(copy! * sectorBytes));
      return new Superblock(
        { disk, crc32 },
        agreed.state,
        repairOrder(agreed.good, [...states.values()].flat()),
        false,
        damagedCopies,
        found,
      );
    }
  }
  if (newer !== null) {
    throw new CarillonError(
      "config",
      `Cannot use "${disk.root}": its format is ${newer}, and this version reads formats 2 to ${newestFormat}`,
    );
  }
  throw new CarillonError(
    "corrupt",
    `Cannot use "${disk.root}": its "${superblockFile}" file is damaged: no two of its four copies agree`,
    {
      facts: { file: superblockFile },
    },
  );
}

/**
 * After a failed sync, a copy can read as current although the disk lacks it. So those go first that the disk is least likely to
 * depend on: copies that agree with no other, and then the pair that an update has written last.
 */
function repairOrder(
  current: ReadonlySet<number>,
  all: readonly { readonly good: ReadonlySet<number> }[],
): number[] {
  const rank = (copy: number): number =>
    current.has(copy) ? 1 : all.some(({ good }) => good.has(copy) && good.size >= 2) ? 2 : 0;
  return copies.toSorted((a, b) => rank(a) - rank(b) || b - a);
}

/**
 * Syncs the superblock. A killed process may have left it only in the page cache, where a power failure would lose
 * it.
 */
async function sync(disk: Disk): Promise<void> {
  const file = await disk.open(superblockFile);
  try {
    await syncAll(file);
  } finally {
    await file.close();
  }
}

/**
 * Returns the superblock's contents, format and damaged copies without modifying it. A stale copy is not damaged,
 * because a crash during an update leaves some.
 */
export async function peek(
  tools: Pick<Tools, "disk" | "crc32">,
  names: readonly string[],
): Promise<
  { readonly state: SuperblockState; readonly format: number; readonly damagedCopies: readonly number[] }
> {
  if (!names.includes(superblockFile)) {
    throw new CarillonError("not-found", `Cannot find a journal in "${tools.disk.root}"`);
  }
  const { state, damagedCopies, format } = await read(tools);
  return { state, format, damagedCopies };
}

async function create(
  tools: Tools,
  { cluster, node, replicated }: Wanted,
  names: readonly string[],
): Promise<Superblock> {
  // A previous process may have exited while creating the superblock.
  const half = `${superblockFile}.tmp`;
  if (names.includes(half)) await tools.disk.remove(half);
  const [seed, directory] = [tools.entropy(), tools.entropy()];
  return await write(tools, {
    level: baseLevel,
    version: 1,
    cluster,
    node,
    seed,
    directory,
    place: "",
    incarnation: 1,
    rejoining: replicated,
    base: 1,
    behind: { sequence: 0, crc: seed },
    reached: 0,
    retained: [],
    aside: null,
  });
}

async function write(tools: Tools, state: SuperblockState): Promise<Superblock> {
  const { disk, crc32 } = tools;
  if (new TextEncoder().encode(state.cluster).byteLength > clusterBytesMax) {
    throw new CarillonError(
      "config",
      `Cannot use "${disk.root}": the cluster's name is longer than ${clusterBytesMax} bytes`,
    );
  }
  const bytes = new Uint8Array(copies.length * sectorBytes);
  for (const copy of copies) bytes.set(encodeCopy(state, copy, crc32), copy * sectorBytes);
  await disk.replace(superblockFile, bytes);
  return new Superblock(tools, state, [], true);
}

function copied({ root }: Disk): CarillonError {
  return errorFrom("config", {
    kind: "unusable-directory",
    subject: root,
    action: `use "${root}"`,
    text: "it was copied or restored to this place, and the node it belongs to may still run elsewhere",
    remark: `; if the original will never start again, run: carillon journal adopt ${shellWord(root)}\n` +
      "If you copied the directories of a whole stopped cluster, add --moved, or no node will vote",
  });
}

export function writeAll(file: DiskFile, offset: number, bytes: Uint8Array): Promise<void> {
  return new Promise((resolve, reject) =>
    file.write(offset, bytes, (error) => error ? reject(error) : resolve())
  );
}

export function syncAll(file: DiskFile): Promise<void> {
  return new Promise((resolve, reject) => file.sync((error) => error ? reject(error) : resolve()));
}
