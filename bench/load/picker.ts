/** Chooses the key of a client's next request. */

/** `ascending`: each key once, starting at `firstKey`. */
export type KeyOrder = "random" | "ascending";

export interface KeyPlan {
  readonly order: KeyOrder;
  readonly firstKey: number;
  readonly keys: number;
}

/** The picker returns null when ascending keys are exhausted. */
export function keyPicker({ order, firstKey, keys }: KeyPlan): () => number | null {
  if (order === "random") return () => firstKey + Math.floor(Math.random() * keys);
  let asked = 0;
  return () => asked < keys ? firstKey + asked++ : null;
}
