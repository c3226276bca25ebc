/**
 * Reads and writes the configuration's entries in the configuration group: the document, and the layers of its key
 * ranges, in parts. A layer is written before the compare-and-set of the document that names it, and deleted after
 * that of the first that does not.
 */
import { CarillonError } from "../../../core/errors.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { CallOptions, Entry, Kv } from "../../../services/api.ts";
import { type ClusterDocument, documentKey } from "../document/document.ts";
import {
  type Contents,
  isIntact,
  jsonOf,
  type Layer,
  layersOf,
  outlineOf,
  pack,
  type Stored,
  unpack,
} from "../document/range_layers.ts";

const layerPrefix = "ranges/";
const partBytes = 256 << 10;
const partsInFlight = 8;
/** The watch and the changes of a node are a few versions apart, and share the result of reading each. */
const cachedMax = 4;

/** `version` is that of the document's entry; null until there is one. */
export interface Base extends Stored {
  readonly version: string | null;
}

/** What is stored after a compare-and-set: its result, or the entry that another node has written first. */
export type Written = Base | { readonly current: Entry | null };

export interface ConfigEntriesOptions {
  readonly kv: Kv;
  readonly closing: AbortSignal;
  /** See `pack`. */
  readonly inlineBytes: number;
  /** The configuration in effect on this node. */
  readonly adopted: () => Stored | null;
}

export class ConfigEntries {
  readonly #options: ConfigEntriesOptions;
  /** By ascending version. */
  #cached: readonly Base[] = [];

  constructor(options: ConfigEntriesOptions) {
    this.#options = options;
  }

  /** Completes the document of an entry, or a later one if that has replaced its layers. Null for a newer format. */
  async load(entry: Entry, options: CallOptions): Promise<Base | null> {
    const { kv, adopted } = this.#options;
    const { version } = entry;
    const cached = (): Base | undefined => this.#cached.find((one) => one.version === version);
    if (cached() !== undefined) return cached()!;
    const json = entry.json();
    if (outlineOf(json) === null) return null;
    const known = this.#cached.findLast((one) => one.version! < version) ?? adopted();
    // The replica that has supplied the entry also has its layers.
    const local = { ...options, consistency: "local" } as const;
    const contents = await contentsOf(
      json,
      known,
      async (name, part) => (await kv.get(partKey(name, part), local))?.bytes() ?? null,
    );
    if (cached() !== undefined) return cached()!;
    const stored = contents && unpack(json, contents, known);
    if (stored !== null) return this.#remember({ ...stored, version });
    const newer = await kv.get(documentKey, local);
    if (newer !== null && newer.version !== version) return await this.load(newer, options);
    throw errorFrom("internal", {
      action: "read the cluster's configuration",
      text: "its key ranges are incomplete on this node",
      next: "carillon doctor",
    });
  }

  /** Replaces the document with compare-and-set. */
  async write(document: ClusterDocument, base: Base, options: CallOptions): Promise<Written> {
    const { kv, inlineBytes } = this.#options;
    const stored = pack(document, base, inlineBytes);
    const added = stored.ranges?.layers.find(({ name }) => !base.contents?.has(name));
    if (added !== undefined) {
      await this.#put(added, stored.contents!, options).catch(withoutEffect);
      MARK: mark?.("configuration: a layer is written, and the document is not");
    }
    const result = await kv.put(documentKey, { json: jsonOf(stored) }, {
      ...options,
      ifVersion: base.version,
    });
    if (!result.ok) return result;
    // What a failure leaves is deleted together with this layer.
    if (added !== undefined) this.#deleteReplaced(stored, base).catch(() => {});
    return this.#remember({ ...stored, version: result.version });
  }

  async #put(layer: Layer, contents: Contents, options: CallOptions): Promise<void> {
    await inBatches(partsOf(layer), async (part) => {
      await this.#options.kv.put(partKey(layer.name, part), partOf(contents.get(layer.name)!, part), options);
    });
  }

  /** Deletes all between the last two layers, including those of lost races. Later layers have greater names. */
  async #deleteReplaced(stored: Stored, base: Stored): Promise<void> {
    const { kv, closing: signal } = this.#options;
    const [last, previous] = stored.ranges!.layers.toReversed();
    const start = previous === undefined ? layerPrefix : `${layerPrefix}${previous.name}0`;
    await kv.deleteRange({ start, end: layerPrefix + last!.name }, { signal });
    // A forced recovery may have lost the new layer before the document, or the document before this deletion.
    const local = { signal, consistency: "local" } as const;
    const contents = new Map([...base.contents ?? [], ...stored.contents!]);
    for (const layer of layersOf((await kv.get(documentKey, local))?.json())) {
      if (!contents.has(layer.name)) continue;
      const { count } = await kv.count({ prefix: layerPrefix + layer.name, ...local });
      if (count < partsOf(layer).length) await this.#put(layer, contents, { signal });
    }
  }

  #remember(base: Base): Base {
    const others = this.#cached.filter(({ version }) => version !== base.version);
    this.#cached = [...others, base].sort((a, b) => a.version! < b.version! ? -1 : 1).slice(-cachedMax);
    return base;
  }
}

/** The layers of a stored value. Fetches those that `known` lacks, and returns null if one is missing or damaged. */
export async function contentsOf(
  json: unknown,
  known: Stored | null,
  readPart: (name: string, part: number) => Promise<Uint8Array | null>,
): Promise<Map<string, Uint8Array> | null> {
  const contents = new Map(known?.contents);
  for (const layer of layersOf(json).filter(({ name }) => !contents.has(name))) {
    const content = new Uint8Array(layer.bytes);
    await inBatches(partsOf(layer), async (part) => {
      const bytes = await readPart(layer.name, part);
      if (bytes?.length === partOf(content, part).length) content.set(bytes, part * partBytes);
    });
    if (!isIntact(layer, content)) return null;
    contents.set(layer.name, content);
  }
  return contents;
}

export function partOf(content: Uint8Array, part: number): Uint8Array {
  return content.subarray(part * partBytes, (part + 1) * partBytes);
}

/** The error of a write that is no change of the configuration itself, whether or not it was applied. */
export function withoutEffect(error: unknown): never {
  if (!(error instanceof CarillonError) || error.outcome === "none") throw error;
  throw errorFrom(error.code, {
    action: "change the cluster",
    text: "the configuration group did not respond",
    remark: ". Nothing was changed",
    next: "carillon doctor",
  }, { retryable: true, cause: error });
}

function partsOf({ bytes }: Layer): number[] {
  return Array.from({ length: Math.ceil(bytes / partBytes) }, (_, part) => part);
}

function partKey(name: string, part: number): string {
  return `${layerPrefix}${name}/${part}`;
}

async function inBatches<T>(items: readonly T[], run: (item: T) => Promise<void>): Promise<void> {
  for (let at = 0; at < items.length; at += partsInFlight) {
    await Promise.all(items.slice(at, at + partsInFlight).map(run));
  }
}
