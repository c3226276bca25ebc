/**
 * Invariant: every parked command can still be decided. One whose decision no group remembers is aborted, because a commit
 * could apply a write that its caller has seen fail, or has repeated (docs/design/recovery.md).
 *
 * Only the repair aborts it: a resolver that aborted after a timeout could not tell a loss from its own lag.
 */
import type { GroupId } from "../../../core/ids.ts";
import { groupName, hasGroup, nextGroupOf } from "../../../core/topology.ts";
import { orderAt } from "../../../services/call/ordering/order_at.ts";
import { itemsMax } from "../../../services/commit/exchange.ts";
import { affectedCall, recollectCall, undecidedCall } from "../../../services/losses/decisions.ts";
import { parkingService } from "../../../services/machines/command.ts";
import { plainName } from "../../../services/machines/log/command.ts";
import { type Claim, keysOf, logOf } from "../../../services/machines/parking/claims.ts";
import { encodeResolve } from "../../../services/machines/parking/command.ts";
import type { MultiGroupId } from "../../../services/machines/parking/parking.ts";
import { binaryText } from "../../../services/memory/text.ts";
import type { Invariant, Pass, Violation } from "./invariant.ts";

const namesPerSentence = 50;

export const parked: Invariant = {
  async inspect(pass: Pass): Promise<readonly Violation[]> {
    const found = await Promise.all(pass.document.groups.map(async ({ id: group }) => {
      const commands = await undecidableIn(pass, group);
      if (commands.length === 0) return [];
      const message = `${lossText(pass, group, commands)}, so the data that they use stays blocked`;
      return { kind: "lost-decision", group, message, subject: commands[0]!.name };
    }));
    return found.flat();
  },

  async *repair(pass: Pass, violations: readonly Violation[]): AsyncGenerator<string> {
    for (const { group } of violations) {
      const commands = await undecidableIn(pass, group);
      if (commands.length === 0) continue;
      const claims = await pass.ask(affectedCall, group, commands.map(({ name }) => name));
      if (claims === null) continue;
      // The list comes first: it could not be made again after an abort whose response is lost.
      yield `${
        lossText(pass, group, commands)
      }, and aborts them. The other groups may have applied their parts`;
      const [name, affected] = [
        groupName(pass.context.orderer.topology, group),
        claims.map(claimText).sort(),
      ];
      for (let from = 0; from < affected.length; from += namesPerSentence) {
        yield `Group ${name} may lack their writes to ${
          affected.slice(from, from + namesPerSentence).join(", ")
        }`;
      }
      await abort(pass, group, commands);
    }
  },
};

async function undecidableIn(pass: Pass, asker: GroupId): Promise<readonly MultiGroupId[]> {
  const undecided = await pass.ask(undecidedCall, asker, null) ?? [];
  const { topology } = pass.context.orderer;
  const [dropped, mayCommit] = [new Set<string>(), new Set<string>()];
  // The configuration has lost the creation of such a group, so no node will ever ask it.
  const nextGroup = Math.max(nextGroupOf(topology), nextGroupOf(pass.document));
  for (const { name, participants } of undecided) if (participants.at(-1)! >= nextGroup) dropped.add(name);
  // A group that has been removed counts as having missed its commands.
  await Promise.all(
    othersOf(asker, undecided).filter((id) => hasGroup(topology, id)).map(async (group) => {
      const commands = undecided.filter(({ participants }) => participants.includes(group));
      const known = await pass.ask(recollectCall, group, { asker, commands });
      if (known === null) {
        pass.skip(
          asker,
          `it has commands that wait for group ${groupName(topology, group)}, which is unchecked`,
        );
      }
      commands.forEach(({ name }, index) => {
        if (known === null || known[index] === "committed") mayCommit.add(name);
        else if (known[index] === "dropped") dropped.add(name);
      });
    }),
  );
  if (dropped.size === 0) return [];
  // A healthy group has logged these decisions since the first question.
  const still = await pass.ask(undecidedCall, asker, null) ?? [];
  return still.filter(({ name }) => dropped.has(name) && !mayCommit.has(name));
}

/** As void attempts, so that no idempotency key remembers them. A decision that is logged first takes precedence. */
async function abort(
  { context, options }: Pass,
  group: GroupId,
  commands: readonly MultiGroupId[],
): Promise<void> {
  const all = commands.map((
    { position, origin },
  ) => ({ position, origin, step: { kind: "end", ending: "void" } } as const));
  const what = "abort the commands whose decision is lost";
  for (let from = 0; from < all.length; from += itemsMax) {
    const bytes = encodeResolve({ decisions: all.slice(from, from + itemsMax), progress: [] });
    await orderAt(context, { service: parkingService, group, bytes, what }, true, options);
  }
}

function othersOf(group: GroupId, commands: readonly MultiGroupId[]): readonly GroupId[] {
  return [...new Set(commands.flatMap(({ participants }) => participants))].filter((id) => id !== group);
}

function lossText(
  { context: { orderer: { topology } } }: Pass,
  group: GroupId,
  commands: readonly MultiGroupId[],
): string {
  const others = othersOf(group, commands).map((id) => groupName(topology, id)).join(", ");
  return `Group ${
    groupName(topology, group)
  } has lost the decisions of multi-group commands (${commands.length}, with ${others})`;
}

function claimText(claim: Claim): string {
  const [keys, log] = [keysOf(claim), logOf(claim)];
  const quoted = (key: string): string => JSON.stringify(binaryText(key) ?? key);
  if (keys === null) return log === null ? "messages" : `log ${JSON.stringify(plainName(log))}`;
  if (claim.to === null) return `key ${quoted(keys.from)}`;
  return `keys from ${quoted(keys.from)}${keys.to === null ? "" : ` before ${quoted(keys.to)}`}`;
}
