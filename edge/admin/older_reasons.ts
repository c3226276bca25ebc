/** Reads the lists of reasons. Nodes before 0.4.0 send only sentences, from which the reasons are derived. */
import type { Reason } from "../../core/reasons.ts";

/** The first match counts, and captures the subject. */
type Patterns = readonly (readonly [kind: string, pattern: RegExp])[];

const pendingPatterns: Patterns = [
  ["acceptors-no-quorum", /^(?:the configuration )?group (\S+) has no quorum to change/],
  ["acceptors-changing", /^(?:the configuration )?group (\S+) waits until .* online and caught up$/],
  ["learners-changing", /^group (\S+) waits until /],
  ["group-closing", /^group (\S+) is removed as soon/],
  ["giving-up", /^giving up group (\S+) /],
  ["node-leaving", /^(\S+) leaves as soon/],
  ["handing-over", /^(\S+) is handing over/],
  ["region-adapting", /^(?:region (\S+)|(?:the )?global data) is adapting /],
  ["region-closing", /^(?:region (\S+)|the group for .*) is removed as soon/],
  ["shard-emptying", /^shard (\S+) is removed as soon/],
  ["shard-stuck", /^shard (\S+) is not being emptied/],
  ["move", / (?:to|stay in) group | have moved; | their keys/],
];

const notReadyPatterns: Patterns = [
  ["no-coordinator", /^group (\S+) has no coordinator/],
  ["lagging", /^group (\S+) is \d+ entries/],
  ["unconfirmed", /^group (\S+) waits, because this node is empty and cannot tell yet/],
  ["regaining-vote", /^group (\S+) does not count/],
  ["lost-promises", /^group (\S+) cannot continue/],
  ["replaying", /^group (\S+): \d+ log entries/],
  ["diverged", /^group (\S+): .* diverged from/],
  ["removed", /^the cluster has removed this node/],
  ["duplicate", /^another process is running/],
  ["no-credentials", /^this node has lost its data, and needs/],
  ["needs-checkpoint", /^the log that replica (\S+) needs/],
  ["stopping", /^this node is stopping/],
  ["drained", /^this node is drained: (?:carillon nodes drain (\S+))?/],
];

export function pendingReasonsOf(
  config: { readonly pending: readonly string[]; readonly pendingReasons?: readonly Reason[] | undefined },
): readonly Reason[] {
  return config.pendingReasons ?? config.pending.map((text) => derived(pendingPatterns, text));
}

export function notReadyReasonsOf(
  status: { readonly notReady: readonly string[]; readonly notReadyReasons?: readonly Reason[] | undefined },
): readonly Reason[] {
  return status.notReadyReasons ?? status.notReady.map((text) => derived(notReadyPatterns, text));
}

function derived(patterns: Patterns, text: string): Reason {
  for (const [kind, pattern] of patterns) {
    const match = pattern.exec(text);
    if (match !== null) return { kind, ...match[1] !== undefined && { subject: match[1] }, text };
  }
  return { kind: "other", text };
}
