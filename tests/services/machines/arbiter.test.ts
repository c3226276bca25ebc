/** The configuration group's record of arbitrated commands. */
import { expect, test } from "bun:test";
import { start } from "../../../core/position.ts";
import { Arbiter, encodeLogged, encodeProposals } from "../../../services/machines/arbiter.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import type { Ending } from "../../../services/machines/parking/stage.ts";
import { Reader } from "../../../services/memory/bytes.ts";

const id = (major: number) => ({ position: { major, group: 2, minor: 0 }, origin: 7 });

function arbiterAfter(recoveredAt = start) {
  const arbiter = new Arbiter(() => recoveredAt);
  const apply = (bytes: Uint8Array) => {
    arbiter.apply(start, new Reader().reset(bytes, headerBytes));
    return [...arbiter.records.values()].map(({ position, ending }) => `${position.major} ${ending}`);
  };
  return {
    propose: (major: number, ending: Ending) =>
      apply(encodeProposals([{ ...id(major), service: 4, ending, participants: [1, 2] }])),
    logged: (group: number, major: number) => apply(encodeLogged(group, [id(major)])),
  };
}

test("the first proposal wins", () => {
  const { propose } = arbiterAfter();
  expect([propose(5, "void"), propose(5, "commit")]).toEqual([["5 void"], ["5 void"]]);
});

test("a record stays until every participant has logged an outcome", () => {
  const { propose, logged } = arbiterAfter();
  propose(5, "commit");
  expect([logged(1, 5), logged(1, 5), logged(3, 5), logged(2, 5)]).toEqual([["5 commit"], ["5 commit"], [
    "5 commit",
  ], []]);
});

test("after its own recovery, the arbiter decides no earlier command", () => {
  const { propose } = arbiterAfter(id(6).position);
  expect([propose(5, "void"), propose(7, "void")]).toEqual([[], ["7 void"]]);
});
