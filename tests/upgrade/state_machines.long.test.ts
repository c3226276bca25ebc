// The library of 0.5.0, from its own source, shares partitions with this one.
import { afterAll, expect } from "bun:test";
import { join } from "node:path";
import type { CarillonError } from "../../core/errors.ts";
import { type Machine, type Replica, type StateMachine, stateMachine } from "../../state-machine.ts";
import type { Cluster } from "../harness/cluster.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { startNode } from "../library/state_machine/kit.ts";
import { peerReleases } from "./kit.ts";

type Library = typeof import("../../client.ts") & typeof import("../../state-machine.ts");

async function libraryOf(commit: string): Promise<Library> {
  const release = OlderRelease.exists(commit) ? await OlderRelease.of(commit) : null;
  afterAll(() => release?.[Symbol.asyncDispose]());
  return release && {
    ...await import(join(release.directory, "client.ts")),
    ...await import(join(release.directory, "state-machine.ts")),
  };
}

const [{ commit }] = peerReleases;
const test = needsRelease(commit);
const older = await libraryOf(commit);
onVirtualTime();

/** A number is a deposit, and `move` goes from "a" to "b". The result is the balance. */
type Command = number | { readonly move: number } | "read" | "poison";
type Account = Machine<Command, number, number> & { balance: number };

function account(fields: Partial<Account> = {}): Account {
  return {
    balance: 0,
    async apply(command, { exchange, partition, version }) {
      if (command === "poison") throw new Error("no such command");
      if (command === "read") return this.balance;
      // Versions charge a fee.
      if (typeof command === "number") return this.balance += command - (version ?? 0);
      const { a: suffices } = await exchange(this.balance >= command.move);
      return this.balance += !suffices ? 0 : partition === "a" ? -command.move : command.move;
    },
    snapshot() {
      return [this.balance];
    },
    async restore(items) {
      for await (const balance of items) this.balance = balance;
    },
    ...fields,
  };
}

interface Store {
  balance: number;
  cursor: string | null;
}

function durable(store: Store, fields: Partial<Account> = {}): Account {
  const machine: Account = account({
    ...store,
    commit: (cursor) => void Object.assign(store, { cursor, balance: machine.balance }),
    ...fields,
  });
  return machine;
}

type Bank = StateMachine<Command, number>;

interface Both extends AsyncDisposable {
  readonly cluster: Cluster;
  readonly old: Bank;
  readonly current: Bank;
  /** The errors with which replicas have stopped. */
  readonly failures: CarillonError[];
  readonly reported: string[];
  readonly serve: (bank: Bank, partition: string, machine?: Account) => Promise<Replica>;
}

async function startBoth(): Promise<Both> {
  const cluster = await startNode();
  const client = await older.open(cluster.url("n1"));
  const options = { partitions: ["a", "b", "c", "d"] };
  const replicas: Replica[] = [];
  const failures: CarillonError[] = [];
  const reported: string[] = [];
  return {
    cluster,
    reported,
    old: older.stateMachine(client, options),
    current: stateMachine(await cluster.client("n1"), options),
    failures,
    async serve(bank, partition, machine = account()) {
      const replica = await bank.serve(partition, machine, {
        onError: ({ message }) => reported.push(message),
      });
      replica.done.catch((error) => failures.push(error));
      replicas.push(replica);
      return replica;
    },
    async [Symbol.asyncDispose]() {
      await Promise.all(replicas.map((replica) => replica.stop()));
      await client.close();
      await cluster[Symbol.asyncDispose]();
    },
  };
}

test("without a version, each release continues from the other's logs, snapshots and cursors", async () => {
  await using both = await startBoth();
  const { old, current, serve, failures } = both;
  const store: Store = { balance: 0, cursor: null };
  for (const [at, bank] of [old, current, old, current, old].entries()) {
    const [a, b] = [await serve(bank, "a", durable(store)), await serve(bank, "b")];
    await old.call("a", 100);
    if (at >= 2) await Promise.all([a.snapshot(), b.snapshot()]);
    expect(await current.call(["a", "b"], { move: 10 })).toEqual({ a: 90 * (at + 1), b: 10 * (at + 1) });
    await Promise.all([a.stop(), b.stop()]);
  }
  expect(failures).toEqual([]);
});

test("without a version, replicas and callers of both releases run side by side", async () => {
  await using both = await startBoth();
  const { cluster, old, current, serve, failures } = both;
  const machines = [account(), account(), account(), account()];
  const replicas: Replica[] = [];
  for (const [at, bank] of [current, old, old, current].entries()) {
    replicas.push(await serve(bank, at < 2 ? "a" : "b", machines[at]));
  }
  for (const [at, replica] of replicas.entries()) {
    await Promise.all([old.call("a", 50), current.call("a", 50)]);
    const options = { idempotencyKey: `move ${at}` };
    for (const bank of at % 2 === 0 ? [old, current] : [current, old]) {
      expect(await bank.call(["a", "b"], { move: 10 }, options)).toEqual({
        a: 90 * (at + 1),
        b: 10 * (at + 1),
      });
    }
    await replica.snapshot();
  }
  await cluster.sleep(1_000);
  expect([machines.map(({ balance }) => balance), failures]).toEqual([[360, 360, 40, 40], []]);
});

/** Like `account`, with the change of the balance as its effects. Its results do not show the balance. */
function declaring(build: string, fields: Partial<Account> = {}, fee = 0): Account {
  let change = 0;
  return account({
    rulesVersion: 1,
    build,
    apply(command) {
      change = typeof command === "number" ? command - fee : 0;
      this.balance! += change;
      return command === "read" ? this.balance! : 0;
    },
    digestEffects: () => `A${change}`,
    ...fields,
  });
}

test("under one version, this release and 0.5.0 replay each other's results, and resume each other's stores", async () => {
  await using both = await startBoth();
  const { cluster, old, current, serve, failures, reported } = both;
  const store: Store = { balance: 0, cursor: null };
  for (const [at, bank] of [old, current, old, current, old].entries()) {
    const machine: Account = declaring(`build ${at}`, {
      ...store,
      commit: (cursor) => void Object.assign(store, { cursor, balance: machine.balance }),
    });
    const first = await serve(bank, "a", machine);
    await Promise.all([old.call("a", 60), current.call("a", 30), current.call("a", 10)]);
    const replaying = declaring(`replay ${at}`);
    const second = await serve(bank === old ? current : old, "a", replaying);
    await cluster.sleep(4_000);
    await first.stop();
    expect([await old.call("a", "read"), replaying.balance]).toEqual([100 * (at + 1), 100 * (at + 1)]);
    await second.stop();
  }
  expect([failures, reported]).toEqual([[], []]);
});
