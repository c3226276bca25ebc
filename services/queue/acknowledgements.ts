/** Tells a worker that its handler has acknowledged a job in a transaction, so that it neither settles it nor reports a lost lease. */

const acknowledgements: WeakMap<object, Promise<boolean>> = new WeakMap();
const failures: WeakMap<object, unknown> = new WeakMap();

/** Undefined unless such a commit has begun. Resolves to whether one is known to have succeeded, and never rejects. */
export function acknowledgementOf(job: object): Promise<boolean> | undefined {
  return acknowledgements.get(job);
}

/** What such a commit has last thrown, which the handler may have caught. */
export function commitErrorOf(job: object): unknown {
  return failures.get(job);
}

export function noteAcknowledgement(job: object, commit: Promise<{ readonly ok: boolean }>): void {
  const earlier = acknowledgements.get(job) ?? false;
  acknowledgements.set(
    job,
    commit.then(({ ok }) => ok || earlier, (error) => (failures.set(job, error), earlier)),
  );
}
