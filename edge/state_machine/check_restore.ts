/**
 * For users' tests: checks, without a cluster, that a machine behaves the same after a restore as it would without one.
 */
import { CarillonError } from "../../core/errors.ts";
import { checkOptions } from "../util/check_options.ts";
import type { CommandContext, Machine } from "./api.ts";
import { chunksOf, digestOfItem, itemsOf } from "./items.ts";
import { toLimitedJson } from "./json.ts";

export interface CheckRestoreOptions<Command = unknown> {
  /** The `partition` that `apply` gets. Default "test". */
  readonly partition?: string;
  /**
   * Returns the command's other partitions, each with the values that it sends to the exchanges, in order. Default:
   * none.
   */
  readonly others?: (command: Command) => Readonly<Record<string, readonly unknown[]>>;
}

/** Limits the run time, since each snapshot costs a few replays of all commands. */
const snapshotsMax = 32;
const firstTimeMs = 1_800_000_000_000;

/**
 * Applies the commands to a machine, and takes snapshots between them. It restores each into new and used machines, and applies
 * the remaining commands. Throws `corrupt` at the first item, result or exchanged value that differs.
 * `create` must return a machine with its own initial state each time.
 */
export async function checkRestore<Command, Result, Item>(
  create: () => Machine<Command, Result, Item> | Promise<Machine<Command, Result, Item>>,
  commands: readonly Command[],
  options: CheckRestoreOptions<Command> = {},
): Promise<void> {
  checkOptions("checkRestore", options, { partition: true, others: true });
  if (typeof create !== "function" || !Array.isArray(commands) || commands.length === 0) {
    throw new CarillonError(
      "bad-request",
      "Cannot check `restore`: pass a function that creates a machine, and an array of at least one command",
    );
  }
  const run = new Run(commands, options);
  const end = commands.length;
  const after = async (count: number): Promise<Machine<Command>> => {
    const machine = await create() as Machine<Command>;
    for (let offset = 0; offset < count; offset++) await run.apply(machine, offset);
    return machine;
  };
  await run.record(await after(0));
  await run.repeat(
    await after(0),
    0,
    "in a second machine, even without a restore",
    "`apply` is not deterministic, `snapshot` changes the state, or the machines share one",
  );
  const resume = async (at: number, applied: number, advice: string): Promise<void> => {
    const machine = await after(applied);
    const target = applied === 0 ? "a new machine" : `a machine that had applied ${applied}`;
    const where = `from the snapshot after ${at} of ${end} commands, in ${target}`;
    await restore(machine, run.snapshots.get(at)!, where);
    await run.compareItems(machine, at, where, advice);
    await run.repeat(machine, at, where, advice);
  };
  for (const at of run.snapshots.keys()) {
    await resume(at, 0, "`snapshot` omits a part of the state, or `restore` does not load it");
  }
  for (const at of run.snapshots.keys()) {
    // Restore into used machines too: one that is behind still has data that was deleted since, and one that is ahead
    // has data that was added later.
    for (const applied of new Set([at >> 1, at - 1, end])) {
      if (applied > 0) await resume(at, applied, "`restore` must replace the whole state, so clear it first");
    }
  }
}

/**
 * The reference run: the snapshots, results and exchanged values of the first machine, with which the others are
 * compared.
 */
class Run<Command> {
  /**
   * Keyed by the number of commands applied before the snapshot. Stored as bytes, so that no two machines share an
   * object.
   */
  readonly snapshots = new Map<number, readonly Uint8Array[]>();
  readonly #effects: string[] = [];
  readonly #commands: readonly Command[];
  readonly #options: CheckRestoreOptions<Command>;

  constructor(commands: readonly Command[], options: CheckRestoreOptions<Command>) {
    this.#commands = commands;
    this.#options = options;
  }

  async record(machine: Machine<Command>): Promise<void> {
    const { length } = this.#commands;
    const interval = Math.ceil(length / snapshotsMax);
    for (let offset = 0; offset < length; offset++) {
      if (offset % interval === 0) this.snapshots.set(offset, await snapshotOf(machine));
      this.#effects.push(await this.apply(machine, offset));
    }
    this.snapshots.set(length, await snapshotOf(machine));
  }

  async repeat(machine: Machine<Command>, from: number, where: string, advice: string): Promise<void> {
    const { length } = this.#commands;
    for (let offset = from; offset < length; offset++) {
      const effect = await this.apply(machine, offset).catch((error: unknown) =>
        fail(where, `the command at index ${offset} throws ${error}. ${advice}`, error)
      );
      if (effect === this.#effects[offset]) continue;
      const [own, first] = [effect, this.#effects[offset]!].map(excerpt);
      fail(where, `the command at index ${offset} ${own}, and originally ${first}. ${advice}`);
    }
    await this.compareItems(machine, length, where, advice);
  }

  async compareItems(machine: Machine<Command>, at: number, where: string, advice: string): Promise<void> {
    const balance = new Map<number, { readonly item: unknown; readonly surplus: number }>();
    for (const [chunks, sign] of [[this.snapshots.get(at)!, -1], [await snapshotOf(machine), 1]] as const) {
      for await (const item of decoded(chunks)) {
        const digest = digestOfItem(item);
        balance.set(digest, { item, surplus: (balance.get(digest)?.surplus ?? 0) + sign });
      }
    }
    const differences = ([[-1, "lacks the item"], [1, "has the extra item"]] as const).flatMap(
      ([sign, verb]) => {
        const found = [...balance.values()].find(({ surplus }) => Math.sign(surplus) === sign);
        if (found === undefined) return [];
        const { item } = found;
        return `${verb} ${
          item instanceof Uint8Array ? `of ${item.length} bytes` : excerpt(`${JSON.stringify(item)}`)
        }`;
      },
    );
    if (differences.length > 0) fail(where, `at offset ${at}, it ${differences.join(", and ")}. ${advice}`);
  }

  /**
   * Applies one command. Resolves to a description of its exchanged values and its result, which is both compared and
   * printed.
   */
  async apply(machine: Machine<Command>, offset: number): Promise<string> {
    const { partition = "test" } = this.#options;
    const command = copyOf(this.#commands[offset], "send this command") as Command;
    const others = this.#options.others?.(command) ?? {};
    const partitions = [...new Set([partition, ...Object.keys(others)])].sort();
    const sent: unknown[] = [];
    const exchange = (value: unknown): Promise<unknown> => {
      const round = sent.push(copyOf(value, "exchange this value")) - 1;
      const valueOf = (name: string): unknown =>
        copyOf(name === partition ? value : others[name]![round], "exchange this value");
      return Promise.resolve(Object.fromEntries(partitions.map((name) => [name, valueOf(name)])));
    };
    const { rulesVersion: version = 0 } = machine;
    const context = {
      partition,
      partitions,
      offset,
      timeMs: firstTimeMs + 1_000 * offset,
      version,
      exchange,
    };
    const result = toLimitedJson(await machine.apply(command, context as CommandContext), "send this result");
    return `${sent.length === 0 ? "" : `exchanges ${JSON.stringify(sent)} and `}returns ${result}`;
  }
}

async function snapshotOf(machine: Pick<Machine, "snapshot">): Promise<Uint8Array[]> {
  const resume = (): void => {};
  const items = await machine.snapshot({ resume });
  const chunks: Uint8Array[] = [];
  for await (const chunk of chunksOf(items instanceof Uint8Array ? [items] : items, resume)) {
    chunks.push(chunk.slice());
  }
  return chunks;
}

async function restore(
  machine: Pick<Machine, "restore" | "rulesVersion">,
  chunks: readonly Uint8Array[],
  where: string,
): Promise<void> {
  const items = decoded(chunks);
  try {
    await machine.restore(
      { [Symbol.asyncIterator]: () => ({ next: () => items.next() }) },
      machine.rulesVersion ?? 0,
    );
  } catch (error) {
    fail(where, `\`restore\` throws ${error}`, error);
  }
  if (!(await items.next()).done) fail(where, "`restore` has returned before the last item; use `for await`");
}

function decoded(chunks: readonly Uint8Array[]): AsyncGenerator<unknown> {
  return itemsOf(async function* () {
    yield* chunks;
  }());
}

function copyOf(value: unknown, what: string): unknown {
  const json = toLimitedJson(value, what);
  return json === undefined ? undefined : JSON.parse(json);
}

function excerpt(text: string): string {
  return text.length > 200 ? `${text.slice(0, 200)}…` : text;
}

function fail(where: string, why: string, cause?: unknown): never {
  throw new CarillonError("corrupt", `Cannot reproduce the state ${where}: ${why}`, {
    cause,
    facts: { reason: "diverged" },
  });
}
