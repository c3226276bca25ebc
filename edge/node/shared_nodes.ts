/**
 * Opening a data directory again in one process gives another handle of its node. A development server evaluates a module
 * again after each edit, and a framework may have a copy of it in each bundle (docs/design/journal.md).
 */
import { errorFrom } from "../../core/reasons.ts";
import { describe, type NodeEvent } from "../health/event.ts";
import { identifierOf } from "../runtime/directories.ts";
import { printable } from "../util/escape.ts";
import { version } from "../version.ts";
import type { LocalCarillon, NodeOptions } from "./options.ts";

/** Other copies and releases of this library use these two members, so they must not change. */
interface Entry<Handle> {
  identify(): string;
  /** Null once the node has closed, or has failed to start. */
  share(options: NodeOptions, release: string): Promise<Handle | null>;
}

export interface Opener<Node, Handle> {
  readonly start: (options: NodeOptions) => Promise<Node>;
  readonly handleOf: (node: Node, close: () => Promise<void>) => Handle;
}

const registry: unique symbol = Symbol.for("carillon.nodes");
/** The events that do not pass by themselves. */
const needOperator: readonly NodeEvent["kind"][] = [
  "backup-failed",
  "backup-warning",
  "certificate-refused",
  "clock-wrong",
  "damage-found",
  "differs",
  "doubled",
  "gave-up",
  "join-expired",
  "join-refused",
  "join-used-twice",
  "other-cluster",
  "state-differs",
];
/** The options that may differ between the handles of a node. */
const ownOptions: readonly string[] = ["data", "readyWithinMs", "onEvent", "onNotice", "onCrash"];

/** Throws `config` if the directory is open with other options. */
export async function openShared<Node extends LocalCarillon, Handle>(
  options: NodeOptions,
  opener: Opener<Node, Handle>,
): Promise<Handle> {
  if (typeof options.data !== "string" || options.durability === "memory") {
    const node = await opener.start({ ...options, ...hooksOf(new Set([options])) });
    return opener.handleOf(node, () => node.close());
  }
  const entries = (globalThis as { [registry]?: Set<Entry<Handle>> })[registry] ??= new Set();
  const identify = identifierOf(options.data);
  for (;;) {
    const identity = identify();
    const entry = [...entries].find((one) => one.identify() === identity);
    // A node that is starting may have created the directory between the two looks.
    if (entry === undefined && identify() === identity) {
      return await new SharedNode(entries, identify, options, opener).first;
    }
    const handle = await entry?.share(options, version);
    if (handle) return handle;
  }
}

class SharedNode<Node extends LocalCarillon, Handle> implements Entry<Handle> {
  readonly first: Promise<Handle>;
  identify: () => string;
  readonly #entries: Set<Entry<Handle>>;
  readonly #options: NodeOptions;
  readonly #opener: Opener<Node, Handle>;
  /** The open handles that have callbacks. Others are only counted, since a program may open one for each request. */
  readonly #listeners = new Set<NodeOptions>();
  #handles = 0;
  #node: Node | null = null;
  #closing: Promise<void> | null = null;

  constructor(
    entries: Set<Entry<Handle>>,
    identify: () => string,
    options: NodeOptions,
    opener: Opener<Node, Handle>,
  ) {
    this.identify = identify;
    this.#entries = entries.add(this);
    this.#options = options;
    this.#opener = opener;
    this.first = this.#start();
  }

  async share(options: NodeOptions, release: string): Promise<Handle | null> {
    await this.first.catch(() => {});
    const node = this.#node;
    if (node === null || this.#closing !== null) {
      await this.#closing?.catch(() => {});
      return null;
    }
    const names = differences({ durability: "sync", ...this.#options }, { durability: "sync", ...options })
      .filter((name) => !ownOptions.includes(name));
    if (release !== version || names.length > 0) {
      throw errorFrom("config", {
        kind: "unusable-directory",
        subject: options.data!,
        action: `use "${options.data}"`,
        text: `it is already open in this process, with ${
          release === version ? `other options (${names.join(", ")})` : `Carillon ${version}`
        }`,
        remark: "; close that node first, or restart the process",
      });
    }
    const close = this.#retain(options);
    try {
      if ((options.readyWithinMs ?? 0) > 0) await node.ready(options.readyWithinMs!);
    } catch (error) {
      await close();
      throw error;
    }
    return this.#opener.handleOf(node, close);
  }

  async #start(): Promise<Handle> {
    const close = this.#retain(this.#options);
    try {
      const hooks = hooksOf(this.#listeners);
      this.#node = await this.#opener.start({
        ...this.#options,
        ...hooks,
        onCrash: (error) => {
          if (this.#node !== null) this.#close().catch(() => {});
          hooks.onCrash(error);
        },
      });
    } catch (error) {
      this.#entries.delete(this);
      throw error;
    }
    const identity = this.identify();
    this.identify = () => identity;
    return this.#opener.handleOf(this.#node, close);
  }

  /** Returns the `close` of a new handle. The last one also receives the events of the shutdown. */
  #retain({ ...listener }: NodeOptions): () => Promise<void> {
    this.#handles++;
    if (listener.onEvent ?? listener.onNotice ?? listener.onCrash) this.#listeners.add(listener);
    let closed: Promise<void> | undefined;
    const release = async (): Promise<void> => {
      await (--this.#handles === 0 ? this.#close() : this.#closing);
      this.#listeners.delete(listener);
    };
    return () => closed ??= release();
  }

  #close(): Promise<void> {
    return this.#closing ??= this.#node!.close().finally(() => this.#entries.delete(this));
  }
}

/** Calls the callbacks of all handles, and prints what none of them receives. */
function hooksOf(
  handles: ReadonlySet<NodeOptions>,
): Required<Pick<NodeOptions, "onEvent" | "onNotice" | "onCrash">> {
  const has = (name: keyof NodeOptions): boolean => [...handles].some((one) => one[name] !== undefined);
  const print = (message: string): void => console.warn(`carillon: ${printable(message)}`);
  return {
    onEvent(event) {
      handles.forEach((one) => one.onEvent?.(event));
      if (needOperator.includes(event.kind) && !has("onEvent") && !has("onNotice")) print(describe(event));
    },
    onNotice: (message) =>
      has("onNotice") ? handles.forEach((one) => one.onNotice?.(message)) : print(message),
    onCrash(error) {
      // Without `onNotice`, the notice of the crash has been printed.
      if (has("onNotice") && !has("onCrash")) print(`The node has closed: ${error.message}`);
      handles.forEach((one) => one.onCrash?.(error));
    },
  };
}

/** The fields that differ. Functions count as equal, since each evaluation of a module makes new ones. */
function differences(first: object, second: object): string[] {
  const fieldsOf = (value: object): Record<string, unknown> =>
    value instanceof Map ? Object.fromEntries(value) : { ...value };
  const [these, those] = [fieldsOf(first), fieldsOf(second)];
  return Object.keys({ ...these, ...those }).filter((name) => {
    const [a, b] = [these[name], those[name]];
    if (Object.is(a, b) || typeof a === "function" && typeof b === "function") return false;
    return !a || !b || typeof a !== "object" || typeof b !== "object" || differences(a, b).length > 0;
  });
}
