/** Classifies both the steps that a caller gives and the operations of a command. The client needs no encoder for it. */

export function isOnJob<T extends { readonly kind: string }>(
  one: T,
): one is Extract<T, { readonly kind: "done" | "enqueue" | "cancel" }> {
  return one.kind === "done" || one.kind === "enqueue" || one.kind === "cancel";
}

/** Its `key` is empty. */
export function isMessage<T extends { readonly kind: string }>(
  one: T,
): one is Extract<T, { readonly kind: "multicast" }> {
  return one.kind === "multicast";
}

/** Whether its `key` names a log. */
export function isOnLog(one: { readonly kind: string }): boolean {
  return one.kind === "append" || isOnJob(one);
}
