/**
 * Makes services order multi-group commands without commit votes, as releases before 3731bca9 did. Their journals have
 * such entries, so replicas must still finish them.
 */
import type { Attempt } from "../../core/multi_group.ts";
import { Host } from "../../edge/node/host/host.ts";
import { AtomicCommit } from "../../services/commit/commit.ts";
import { kvService, preparesBit, requestOf, stamp } from "../../services/machines/command.ts";

/** For each part, the whole command, which every group got. */
const wholes = new WeakMap<Uint8Array, Uint8Array>();

const { propose } = AtomicCommit.prototype;
AtomicCommit.prototype.propose = function (command) {
  return propose.call(this, {
    ...command,
    partOf: (group) => {
      const part = command.partOf?.(group) ?? command.bytes;
      wholes.set(part, command.bytes);
      return part;
    },
  });
};

/** Delegated attempts and read locks have always been voted. */
export function asUnvoted(attempt: Attempt): Attempt {
  const { groups, at, payloads, delegatedBy } = attempt;
  const parts = payloads.get(groups[0]!);
  if (delegatedBy !== undefined || parts![0]![0] === kvService) return attempt;
  const commands = parts!.map((part) =>
    stamp(wholes.get(part)!.slice(), part[0]!, requestOf(part, 0) % preparesBit)
  );
  return { groups, at, payloads: new Map(groups.map((group) => [group, commands])) } as Omit<
    Attempt,
    "hasCommitVotes"
  > as Attempt;
}

/** Applies to all nodes of this process. */
export function withoutVotes(): Disposable {
  const { submit } = Host.prototype;
  Host.prototype.submit = function (input) {
    submit.call(this, input.kind === "attempt" ? { ...input, attempt: asUnvoted(input.attempt) } : input);
  };
  return { [Symbol.dispose]: () => void (Host.prototype.submit = submit) };
}
