/** A peer whose release is too old is reported only in words: one sentence with the cause, and then the steps. */
export function causeAndSteps(refusal: string): [cause: string, steps: string] {
  const [cause, ...steps] = refusal.split(". ");
  return [cause!, steps.join(". ")];
}
