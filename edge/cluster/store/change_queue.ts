/**
 * Commits all changes of the configuration that are waiting at a node with one compare-and-set. Each is applied to
 * the result of the one before, and is refused or cancelled by itself. See docs/design/placement.md.
 */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { Entry } from "../../../services/api.ts";
import type { Effects } from "../../../services/call/effects.ts";
import { type Base, withoutEffect, type Written } from "./config_entries.ts";
import type { ClusterDocument } from "../document/document.ts";
import type { Turns } from "./turns.ts";

/** Bounds the compare-and-set retries of one change. */
const triesMax = 20;
/** After this many conflicts in a row, the node claims a turn. */
const conflictsMax = 2;
/** A change takes time for each open move and range, and hundreds may wait. The node's clients must not wait for all. */
const changesPerTick = 4;

export interface Request {
  /** Returns the same document to change nothing, and throws to refuse. */
  readonly apply: (document: ClusterDocument) => ClusterDocument;
  /** The stored document, read after the change was requested. */
  readonly entry: Entry | null;
  readonly effects?: Effects | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface ChangeQueueOptions {
  readonly turns: Turns;
  readonly after: (ms: number, callback: () => void) => unknown;
  readonly read: (signal: AbortSignal) => Promise<Entry | null>;
  readonly load: (entry: Entry | null, signal: AbortSignal) => Promise<Base>;
  /** Adds the next version to a document. */
  readonly stamp: (document: ClusterDocument) => ClusterDocument;
  readonly write: (document: ClusterDocument, base: Base, signal: AbortSignal) => Promise<Written>;
}

interface Waiter extends Request {
  tries: number;
  /** The change is in a document that is being written. */
  isSent: boolean;
  readonly resolve: (document: ClusterDocument) => void;
  readonly reject: (error: unknown) => void;
}

type Result = { readonly document: ClusterDocument } | { readonly error: unknown };

export class ChangeQueue {
  readonly #options: ChangeQueueOptions;
  /** In order of arrival, including those in flight. */
  readonly #waiters = new Set<Waiter>();
  #isRunning = false;
  /** Aborts the calls in flight once no change waits for them. */
  #calls = new AbortController();

  constructor(options: ChangeQueueOptions) {
    this.#options = options;
  }

  /** Resolves to the document right after this change, with the version that has committed it. */
  submit(request: Request): Promise<ClusterDocument> {
    return new Promise((resolve, reject) => {
      const { signal } = request;
      const settling = <T>(settle: (value: T) => void) => (value: T): void => {
        signal?.removeEventListener("abort", cancel);
        this.#waiters.delete(waiter);
        settle(value);
      };
      const waiter: Waiter = {
        ...request,
        tries: 0,
        isSent: false,
        resolve: settling(resolve),
        reject: settling(reject),
      };
      const cancel = (): void => {
        waiter.reject(cancelled(waiter.isSent, signal!.reason));
        if (this.#waiters.size === 0) this.#calls.abort();
      };
      if (signal?.aborted) return cancel();
      signal?.addEventListener("abort", cancel);
      this.#waiters.add(waiter);
      if (!this.#isRunning) void this.#run();
    });
  }

  async #run(): Promise<void> {
    const { turns, read, load } = this.#options;
    this.#isRunning = true;
    // Reads that end in the same tick share the first write.
    await Promise.resolve();
    let base: Base | null = null;
    let conflicts = 0;
    while (this.#waiters.size > 0) {
      const { signal } = this.#calls = new AbortController();
      let batch = [...this.#waiters];
      try {
        if (conflicts >= conflictsMax || turns.isTaken) {
          // A node that has to wait joins the queue too, or the claims of others could keep it waiting.
          await turns.claim(signal).catch(withoutEffect);
          await turns.wait();
          base = await load(await read(signal), signal);
          batch = [...this.#waiters];
        }
        // A waiter's read may be newer than what this loop has seen. Those of a retry are not.
        const newest = batch.filter(({ tries }) => tries === 0).map(({ entry }) => entry)
          .reduce((a, b) => (b?.version ?? "") > (a?.version ?? "") ? b : a, null);
        if (base === null || (newest?.version ?? "") > (base.version ?? "")) {
          base = await load(newest, signal);
        }
        const outcome = await this.#commit(batch, base, signal);
        if ("current" in outcome) {
          conflicts++;
          base = await load(outcome.current, signal);
          continue;
        }
        base = outcome;
      } catch (error) {
        if (!signal.aborted) { for (const waiter of batch) waiter.reject(error); }
      }
      conflicts = 0;
      turns.release();
    }
    turns.release();
    this.#isRunning = false;
  }

  async #commit(batch: readonly Waiter[], base: Base, signal: AbortSignal): Promise<Written> {
    const { after, stamp, write } = this.#options;
    const results = new Map<Waiter, Result>();
    const sent: Waiter[] = [];
    let document = base.document;
    for (const [index, waiter] of batch.entries()) {
      if (index > 0 && index % changesPerTick === 0) await new Promise<void>((resolve) => after(0, resolve));
      if (!this.#waiters.has(waiter)) continue;
      const result = waiter.tries++ < triesMax ? attempt(waiter, document) : { error: contended() };
      if ("document" in result && result.document !== document) {
        sent.push(waiter);
        waiter.isSent = true;
        waiter.effects?.add();
        document = result.document;
      }
      // After the first change, even a refusal rests on a document that may never be stored.
      if (sent.length > 0) results.set(waiter, result);
      else if ("error" in result) waiter.reject(result.error);
      else waiter.resolve(result.document);
    }
    if (sent.length === 0) return base;
    const withdraw = (): void => {
      for (const waiter of sent) {
        waiter.isSent = false;
        waiter.effects?.remove();
      }
    };
    let written: Written;
    try {
      written = await write(stamp(document), base, signal);
    } catch (error) {
      if (!(error instanceof CarillonError) || error.outcome === "none") withdraw();
      for (const waiter of sent) waiter.reject(error);
      // The others have changed nothing, and need a document that is known to be stored.
      return this.#waiters.size === 0 ? base : { current: await this.#options.read(signal) };
    }
    if ("current" in written) {
      withdraw();
      return written;
    }
    for (const [waiter, result] of results) {
      if ("error" in result) waiter.reject(result.error);
      else waiter.resolve(result.document === document ? written.document : stamp(result.document));
    }
    return written;
  }
}

function attempt({ apply }: Request, document: ClusterDocument): Result {
  try {
    return { document: apply(document) };
  } catch (error) {
    return { error };
  }
}

function contended(): CarillonError {
  return new CarillonError(
    "overloaded",
    "Cannot change the cluster: too many concurrent changes; try again",
    {
      retryable: true,
    },
  );
}

function cancelled(isSent: boolean, cause: unknown): CarillonError {
  const effect = isSent ? "The change may still be applied" : "Nothing was changed";
  return errorFrom("cancelled", {
    action: "change the cluster",
    text: "the request was cancelled",
    remark: `. ${effect}`,
  }, { outcome: isSent ? "unknown" : "none", cause });
}
