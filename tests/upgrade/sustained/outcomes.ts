/** Programs share a node, but each has its own test, so that the failure of one hides no other. */

/** By name: null, or the error. */
export type Outcomes = Readonly<Record<string, string | null>>;

export async function outcomesOf<A extends unknown[]>(
  programs: Readonly<Record<string, (...args: NoInfer<A>) => Promise<void>>>,
  ...args: A
): Promise<Outcomes> {
  const outcomes: Record<string, string | null> = {};
  for (const [name, program] of Object.entries(programs)) {
    outcomes[name] = await program(...args).then(
      () => null,
      (error) => `${error.code ?? error.name}: ${error.message}`,
    );
  }
  return outcomes;
}
