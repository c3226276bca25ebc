/** Runs a call where its data is. It asks once whether this node serves the data, and then runs here or at a peer. */
import type { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { latest, parsePosition, start } from "../../core/position.ts";
import type { CallOptions, IdempotentOptions, Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import { asFirstAttempt, lacksBound } from "../call/idempotency/first_attempt.ts";
import { type Gate, gateOf } from "../call/gate.ts";
import { withEnd } from "../call/deadline.ts";
import { followingRedirects, isRedirect } from "../call/peers/redirects.ts";
import { checkStrict, passedByAll } from "../call/ordering/strict.ts";
import { tightened } from "../call/arguments/strict_read.ts";
import { type WriteOutcomes, writeOutcomesOf } from "../call/write_outcomes.ts";
import { type Invoker, type Operation, optionsIn, runOn } from "../operations/operation.ts";
import { type Step, writes } from "../txn/steps.ts";
import { forward } from "./forward.ts";
import { locate } from "./locate.ts";
import { type Call, describe, localObject, type Subject } from "./subject.ts";

/** Not for streams, or for ranges of keys: objects.ts gathers those from their groups. */
export class Dispatcher implements Invoker {
  readonly #context: Context;
  readonly #subject: Subject;
  readonly #here: object;
  readonly #gate: Gate;
  readonly #outcomes: WriteOutcomes;

  constructor(context: Context, subject: Subject) {
    this.#context = context;
    this.#subject = subject;
    this.#here = localObject(context, subject);
    this.#gate = gateOf(context);
    this.#outcomes = writeOutcomesOf(context);
  }

  invoke<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
    if (operation.effect !== "read" && !operation.isStepwise && this.#context.obeysQuotas) {
      args[operation.parameters.length] = withEnd(this.#context, optionsIn(operation, args));
    }
    const result = this.#pass(operation, args);
    if (needsCommand(operation, args)) {
      this.#outcomes.watch(result as Promise<unknown>, optionsIn<CallOptions>(operation, args)?.timeoutMs);
    }
    return result;
  }

  #pass<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
    const options = optionsIn<IdempotentOptions>(operation, args);
    // One bound for the whole call, which may be forwarded, or follow its data to another group.
    if (this.#gate.isOpen && (operation.effect === "read" || !lacksBound(this.#context, options))) {
      return this.#invoke(operation, args);
    }
    const run = (options: IdempotentOptions | undefined): Promise<unknown> =>
      this.#pass(operation, withOptions(operation, args, options)) as Promise<unknown>;
    if (this.#gate.isOpen) return asFirstAttempt(this.#context, options!, run) as Result;
    return this.#gate.pass(
      () => describe({ subject: this.#subject, operation, args }),
      options,
      run,
    ) as Result;
  }

  #invoke<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
    const options = optionsIn<CallOptions>(operation, args);
    if (options?.strict !== true) return this.#dispatch(operation, args);
    if (operation.effect === "read") args[operation.parameters.length] = tightened(options);
    return operation.leavesStrict
      ? this.#strictly(operation, args) as Result
      : this.#dispatch(operation, args);
  }

  async #strictly(operation: Operation, args: unknown[]): Promise<unknown> {
    const options = optionsIn<CallOptions>(operation, args);
    checkStrict(this.#context, options);
    const result = await this.#dispatch(operation, args);
    const parts = [result].flat() as { readonly position: Version }[];
    const position = parts.map(({ position }) => parsePosition(position)!).reduce(latest, start);
    const what = (): string => describe({ subject: this.#subject, operation, args });
    await passedByAll(
      this.#context,
      position,
      operation.effect === "read" ? "none" : "applied",
      what,
      options,
    );
    return result;
  }

  #dispatch<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
    // Without peers no redirect can be followed, so the call needs no further promise.
    if (!this.#context.peers.isReady) return runOn(this.#here, operation, args);
    return this.#attempt(operation, args, null).catch((error: unknown) => {
      if (!isRedirect(error)) throw error;
      // The data has moved since it was located, or a topology was stale. Nothing has been written.
      return followingRedirects(
        this.#context,
        () => describe({ subject: this.#subject, operation, args }),
        optionsIn(operation, args),
        (redirect) => this.#attempt(operation, args, redirect ?? error),
      );
    }) as Result;
  }

  #attempt(operation: Operation, args: readonly unknown[], redirect: CarillonError | null): Promise<unknown> {
    return this.#context.peers.isNeeded
      ? this.#locateAndRun({ subject: this.#subject, operation, args }, redirect)
      : runOn(this.#here, operation, args) as Promise<unknown>;
  }

  /** Not `async`, because most calls are located immediately and then need no further promise. */
  #locateAndRun(call: Call, redirect: CarillonError | null): Promise<unknown> {
    try {
      const located = locate(this.#context, call, redirect);
      if (located instanceof Promise) return located.then((groups) => this.#runAt(groups, call));
      return this.#runAt(located, call);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  #runAt(groups: readonly GroupId[] | null, call: Call): Promise<unknown> {
    return groups === null
      ? runOn(this.#here, call.operation, call.args) as Promise<unknown>
      : forward(this.#context, call, groups);
  }
}

/** Others can succeed at a node that refuses writes: a renewal, a `take` without jobs, or `create` of an existing log. */
function needsCommand({ effect, right, scope }: Operation, args: readonly unknown[]): boolean {
  return effect === "write" && right !== "manage" && (scope !== "steps" || writes(args[0] as Step[]));
}

function withOptions<Args extends unknown[]>(
  { parameters }: Operation<Args, unknown>,
  args: Args,
  options: unknown,
): Args {
  return Object.assign([...args], { [parameters.length]: options }) as Args;
}
