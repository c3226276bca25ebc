/** The notices that 0.3.0 has stored have only a message. This derives the fields that later releases add. */

const reasons: readonly (readonly [RegExp, string])[] = [
  [/^Cannot continue the replica of "[^"]+": `(restore|commit)`/, "machine-failed"],
  [/^Cannot continue the replica of "[^"]+": at offset \d+, /, "diverged"],
  [/^Cannot continue the replica of "[^"]+": its (log|results) |^Cannot start a replica of /, "rolled-back"],
  [/^Cannot [^:]+: a newer release has written it/, "newer-format"],
];

export function fieldsOfMessage(message: string): Readonly<Record<string, unknown>> {
  const names = /^The command at offset \d+ of "[^"]+" waits for an exchange with ((?:"[^"]+", )*)/.exec(
    message,
  )?.[1];
  if (names !== undefined) return { reason: "exchange", partitions: names.match(/[^", ]+/g) };
  const threwAt = /^Cannot continue the replica of "[^"]+": `apply` at offset (\d+)/.exec(message)?.[1];
  if (threwAt !== undefined) return { reason: "machine-failed", threwAt: Number(threwAt) };
  return { reason: reasons.find(([pattern]) => pattern.test(message))?.[1] ?? "failed" };
}
