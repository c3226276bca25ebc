/** Turns the message of a transaction into an operation for each group that gets it. */
import { errorFrom } from "../../../core/reasons.ts";
import type { Context } from "../../call/context.ts";
import { parseGroups } from "../../call/group_names.ts";
import { headerBytes } from "../../machines/command.ts";
import { encodeMessage } from "../../machines/multicast/command.ts";
import type { Operation } from "../../machines/txn/command.ts";
import { type Step, what } from "../../txn/steps.ts";

type MessageStep = Step & { readonly kind: "multicast" };

export function placeMessage(context: Context, step: MessageStep): Operation[] {
  const groups = parseGroups(context, step.groups);
  const spanning = groups.find(({ spans }) => spans.length > 0);
  if (spanning !== undefined) {
    throw errorFrom("config", {
      action: what(),
      text:
        `its message is for group "${spanning.name}", which spans others and takes part in no transaction`,
      remark: "; nothing was written, so name the groups that it spans",
    });
  }
  const ids = groups.map(({ id }) => id);
  const message = encodeMessage({ groups: ids, ...step.content }).subarray(headerBytes);
  return ids.map((group) => ({ kind: "multicast", number: step.number, group, key: "", message }));
}

/** The step for a fingerprint, with the names of its groups. */
export function askedMessage({ kind, number, groups, content }: MessageStep): Operation {
  const message = encodeMessage({ groups: [], ...content }).subarray(headerBytes);
  return { kind, number, group: 0, key: groups.join(), message };
}
