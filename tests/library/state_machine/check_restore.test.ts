// The helper for users' tests finds each kind of wrong snapshot or restore, and accepts right ones.
import { expect, test } from "bun:test";
import { checkRestore, type Machine } from "../../../state-machine.ts";

type Toggles = Machine<string, unknown, string>;

/** A command adds a name to a set, or removes it. */
function toggles(
  change: (names: Set<string>) => Partial<Toggles> = () => ({}),
  names = new Set<string>(),
): Toggles {
  return {
    rulesVersion: 3,
    apply: (name) => names.delete(name) || !names.add(name),
    snapshot: () => names,
    async restore(items) {
      names.clear();
      for await (const name of items) names.add(name);
    },
    ...change(names),
  };
}

const check = (change: (names: Set<string>) => Partial<Toggles>): Promise<string> =>
  checkRestore(() => toggles(change), ["a", "b", "a", "b"]).then(() => "passed", ({ message }) => message);

test("the order of items does not matter, unless a result shows it", async () => {
  const reversing = (names: Set<string>): Partial<Toggles> => ({ snapshot: () => [...names].reverse() });
  expect(await check(reversing)).toBe("passed");
  expect(await check((names) => ({ ...reversing(names), apply: (name) => [...names.add(name)][0] })))
    .toContain('the command at index 2 returns "b", and originally returns "a"');
});

test("a restore that does not clear is found, even if the last state is empty", async () => {
  expect(
    await check((names) => ({
      async restore(items) {
        for await (const name of items) names.add(name);
      },
    })),
  ).toBe(
    "Cannot reproduce the state from the snapshot after 3 of 4 commands, in a machine that had applied 1: " +
      'at offset 3, it has the extra item "a". `restore` must replace the whole state, so clear it first',
  );
});

test("hidden state is found by a later result, exchange or item", async () => {
  const counting = (show: (count: number, names: Set<string>) => Toggles["apply"]): Promise<string> =>
    check((names) => {
      let count = 0;
      return { apply: (...args) => show(++count, names)(...args) };
    });
  const advice = ". `snapshot` omits a part of the state";
  expect(await counting((count) => () => count)).toContain(`returns 1, and originally returns 2${advice}`);
  expect(await counting((count) => async (_, { exchange }) => void await exchange(count)))
    .toContain("exchanges [1] and returns undefined, and originally exchanges [2]");
  expect(await counting((count, names) => () => void names.add(`${count}`))).toContain(
    `lacks the item "4"${advice}`,
  );
});

test("other mistakes are named", async () => {
  let calls = 0;
  expect(await check(() => ({ apply: () => calls++ }))).toContain("`apply` is not deterministic");
  expect(await check((names) => ({ restore: () => names.clear() }))).toContain(
    "has returned before the last item",
  );
  expect(await check((names) => ({ snapshot: () => [names as never] }))).toContain("a value of type Set");
  const shared = new Set<string>();
  await expect(checkRestore(() => toggles(undefined, shared), ["a"])).rejects.toThrow(
    "the machines share one",
  );
  await expect(checkRestore(() => toggles(), [])).rejects.toThrow("at least one command");
});

test("apply gets the version, and the values of the other partitions", async () => {
  const seen = new Set<string>();
  const apply: Toggles["apply"] = async (_, { exchange, version }) =>
    void seen.add(JSON.stringify([version, await exchange(1), await exchange(2)]));
  await checkRestore(() => toggles(() => ({ apply })), ["x"], {
    partition: "b",
    others: (name) => ({ a: [name] }),
  });
  expect([...seen]).toEqual(['[3,{"a":"x","b":1},{"b":2}]']);
});
