/** The guards whose removal no test can notice, by their key (guard.ts), each with the reason. */
export const redundant: Readonly<Record<string, string>> = {
  "edge/state_machine/call.ts fail: !this.#end()":
    "The promise of a call that has ended is settled, so rejecting it does nothing. The guard only saves building the error.",
};
