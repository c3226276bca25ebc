/** Records the calls of clients, with their arguments and results, and the items of their streams. */
import type { Millis } from "../../../core/ids.ts";
import { show, showError } from "./show.ts";
import type { Timeline } from "./timeline.ts";

export interface Caller {
  readonly name: string;
  /** `in n1` if it is embedded, and otherwise `via n1`. */
  readonly where: string;
}

export interface Call {
  /** Such as `call-17`. */
  readonly name: string;
  readonly client: Caller;
  readonly text: string;
  /** The keys and logs that it names. */
  readonly subjects: readonly string[];
  readonly calledAt: Millis;
  readonly isStream: boolean;
  /** Null while it is pending. */
  endedAt: Millis | null;
  error: string | null;
}

/** Members that return a handle, whose methods are calls too. */
const handles: ReadonlySet<string | symbol> = new Set([
  "kv",
  "logs",
  "log",
  "session",
  "consumer",
  "admin",
  "components",
  "services",
]);
const originals = new WeakMap<object, object>();

/** A client gets a new proxy for each recorded call. A workload that compares interfaces by identity must use this. */
export function original<T extends object>(api: T): T {
  return originals.get(api) as T | undefined ?? api;
}

export class Calls {
  readonly all: Call[] = [];
  readonly #timeline: Timeline;

  constructor(timeline: Timeline) {
    this.#timeline = timeline;
  }

  /** The caller gets the original promises, so its continuations keep their order. */
  observed<T extends object>(api: T, client: Caller, path = "", above: readonly unknown[] = []): T {
    if (originals.has(api)) return api;
    // A proxy of the object itself could not replace the members of a frozen one.
    const proxy = new Proxy(Object.create(api) as T, {
      get: (_, name): unknown => {
        const member: unknown = Reflect.get(api, name);
        const below = (handle: unknown, text: string, args: readonly unknown[]): unknown =>
          handles.has(name) && typeof handle === "object" && handle !== null
            ? this.observed(handle, client, `${text}.`, args)
            : handle;
        if (typeof member !== "function") return below(member, path + String(name), above);
        return (...args: unknown[]): unknown => {
          const text = `${path}${String(name)}(${args.map(show).join(", ")})`;
          const at = this.#timeline.events.length;
          const result: unknown = Reflect.apply(member, api, args);
          if (!(result instanceof Promise || isStream(result))) {
            return below(result, text, [...above, ...args]);
          }
          const call = this.#begin(client, text, subjectsOf([...above, ...args]), isStream(result));
          // What the call has done synchronously comes after its beginning.
          this.#timeline.events.splice(at, 0, this.#timeline.events.pop()!);
          if (isStream(result)) return this.#observedStream(call, result);
          result.then(
            (value) => this.#end(call, `returns ${show(value)}`),
            (error) => this.#fail(call, error),
          );
          return result;
        };
      },
    });
    originals.set(proxy, api);
    return proxy;
  }

  /** An embedded client has stopped waiting, or has found its process down. */
  unanswered(who: string, code: string): void {
    this.#timeline.add({ kind: "call", text: `${who} gets no response: ${code}` });
  }

  #begin(client: Caller, text: string, subjects: readonly string[], isStream: boolean): Call {
    const name = `call-${this.all.length + 1}`;
    const calledAt = this.#timeline.now;
    const call: Call = { name, client, text, subjects, calledAt, isStream, endedAt: null, error: null };
    this.all.push(call);
    this.#add(call, `by ${client.name} ${client.where}: ${text}`);
    return call;
  }

  #observedStream<T extends AsyncIterable<unknown>>(call: Call, stream: T): T {
    const open = stream[Symbol.asyncIterator].bind(stream);
    const iterate = (): AsyncIterator<unknown> => {
      const iterator = open();
      const next = (): Promise<IteratorResult<unknown>> => {
        const item = iterator.next();
        item.then(
          ({ done, value }) => done ? this.#end(call, "ends") : this.#add(call, `yields ${show(value)}`),
          (error) => this.#fail(call, error),
        );
        return item;
      };
      const close = (): Promise<IteratorResult<unknown>> => {
        this.#end(call, "is closed by its reader");
        return iterator.return!();
      };
      return { next, ...iterator.return && { return: close } };
    };
    return new Proxy(Object.create(stream) as T, {
      get: (_, name): unknown => {
        const member: unknown = Reflect.get(stream, name);
        if (name === Symbol.asyncIterator) return iterate;
        return typeof member === "function" ? member.bind(stream) : member;
      },
    });
  }

  #fail(call: Call, error: unknown): void {
    call.error = showError(error);
    this.#end(call, `fails with ${call.error}`);
  }

  #end(call: Call, how: string): void {
    call.endedAt = this.#timeline.now;
    this.#add(call, `after ${(call.endedAt - call.calledAt).toFixed(1)} ms ${how}`);
  }

  #add({ name }: Call, text: string): void {
    this.#timeline.add({ kind: "call", text: `${name} ${text}`, links: [name] });
  }
}

function isStream(value: unknown): value is AsyncIterable<unknown> {
  return typeof value === "object" && value !== null && Symbol.asyncIterator in value;
}

/** A first argument that is text, and the keys and logs of a transaction. */
function subjectsOf(args: readonly unknown[]): string[] {
  const named = Array.from(
    show(args).matchAll(/\b(?:key|log|put|delete|get|append): "([^"]+)"/g),
    ([, one]) => one!,
  );
  return [...new Set([...typeof args[0] === "string" ? [args[0]] : [], ...named])];
}
